package tenure.spring.kafka;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;
import static tenure.spring.InShop.CLUSTER;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.CommonDelegatingErrorHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CommonMixedErrorHandler;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.context.EmbeddedKafka;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.util.backoff.FixedBackOff;
import tenure.FingerprintMismatchException;
import tenure.Fingerprints;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;
import tenure.UnsureException;
import tenure.spring.Idempotent;
import tenure.spring.autoconfigure.TenureAutoConfiguration;
import tenure.testing.Fault;
import tenure.testing.Operation;

/** Batch listeners under Spring's own retries. Each test has one batch of six records. */
@SpringBootTest(
    classes = {TenureAutoConfiguration.class, BatchTest.Packer.class},
    webEnvironment = SpringBootTest.WebEnvironment.NONE,
    properties = "tenure.kafka.pause=5ms")
@EmbeddedKafka(
    partitions = 1,
    brokerProperties = {"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"})
@DirtiesContext
final class BatchTest {
  private static final List<String> ALL = List.of("0", "1", "2", "3", "4", "5");
  private static final int RETRIES = 2;

  private final String topic = UUID.randomUUID().toString();
  private final List<String> packed = new CopyOnWriteArrayList<>();
  private final List<String> recovered = new CopyOnWriteArrayList<>();
  private final AtomicInteger deliveries = new AtomicInteger();
  private final DefaultErrorHandler handler =
      new DefaultErrorHandler(
          (record, error) -> recovered.add((String) record.value()), new FixedBackOff(0, RETRIES));

  private CommonErrorHandler outerHandler = handler;

  @Autowired private Packer packer;
  @Autowired private Tenure client;
  @Autowired private EmbeddedKafkaBroker broker;
  @Autowired private KafkaRedelivery redelivery;
  private KafkaMessageListenerContainer<String, String> container;

  static class Packer {
    @Idempotent(scope = "packing", key = "#record.key()", fingerprint = "#record.value()")
    public void pack(ConsumerRecord<String, String> record, Runnable work) {
      work.run();
    }

    @Idempotent(scope = "packing", key = "#key", fingerprint = "#order")
    public void pack(String key, String order, Runnable work) {
      work.run();
    }
  }

  @DynamicPropertySource
  static void cluster(DynamicPropertyRegistry settings) {
    settings.add("tenure.endpoints", () -> String.join(",", CLUSTER.endpoints()));
  }

  @AfterEach
  void stop() {
    container.stop();
    CLUSTER.clearFaults();
  }

  private static void until(Callable<Boolean> condition) {
    await().atMost(Duration.ofMinutes(1)).pollInterval(Duration.ofMillis(20)).until(condition);
  }

  private Name name(String value) {
    return Name.of("packing", topic + value);
  }

  private void pack(ConsumerRecord<String, String> record) {
    packer.pack(record, () -> packed.add(record.value()));
  }

  private void listen(BatchMessageListener<String, String> listener) {
    broker.addTopics(topic);
    Map<String, Object> producing = KafkaTestUtils.producerProps(broker);
    producing.put("key.serializer", producing.get("value.serializer"));
    var kafka = new KafkaTemplate<String, String>(new DefaultKafkaProducerFactory<>(producing));
    ALL.forEach(value -> kafka.send(topic, name(value).key(), value).join());
    kafka.getProducerFactory().reset();

    Map<String, Object> consuming = KafkaTestUtils.consumerProps(broker, topic, false);
    consuming.put("key.deserializer", consuming.get("value.deserializer"));
    consuming.put("fetch.max.wait.ms", 10);
    ContainerProperties properties = new ContainerProperties(topic);
    properties.setPollTimeout(50);
    BatchMessageListener<String, String> counted =
        records -> {
          deliveries.incrementAndGet();
          listener.onMessage(records);
        };
    properties.setMessageListener(counted);
    container =
        new KafkaMessageListenerContainer<>(
            new DefaultKafkaConsumerFactory<>(consuming), properties);
    container.setCommonErrorHandler(outerHandler);
    redelivery.applyTo(container);
    container.start();
  }

  private long committed() throws Exception {
    OffsetAndMetadata offset =
        KafkaTestUtils.getCurrentOffset(broker.getBrokersAsString(), topic, topic, 0);
    return offset == null ? 0 : offset.offset();
  }

  private void assertEnd(List<String> done, List<String> failed) {
    until(() -> packed.size() + recovered.size() >= ALL.size());
    until(() -> committed() == ALL.size());
    assertThat(packed).isEqualTo(done);
    assertThat(recovered).isEqualTo(failed);
  }

  private void failOnceAndThenWait() {
    listen(
        records -> {
          if (deliveries.get() == 1) {
            throw new IllegalStateException("the application's own");
          }
          records.forEach(this::pack);
        });
    until(() -> deliveries.get() > 3 * RETRIES || !recovered.isEmpty());
  }

  @ParameterizedTest
  @ValueSource(strings = {"held", "outage", "held, without seeks"})
  void theRetriesOfAFailedBatchOutlastTenuresTrouble(String trouble) {
    handler.setSeekAfterError(!trouble.contains("without"));
    if (trouble.equals("outage")) {
      CLUSTER.fault(Fault.answer("storage_full").on(Operation.ACQUIRE).on(name("1")).always());
    } else {
      client.acquire(name("1"));
    }
    failOnceAndThenWait();
    CLUSTER.clearFaults();
    CLUSTER.advance(Duration.ofSeconds(31));
    assertEnd(ALL, List.of());
  }

  @Test
  void aStopDuringThatWaitCommitsNothing() throws Exception {
    client.acquire(name("1"));
    failOnceAndThenWait();
    container.stop();
    assertThat(committed()).isZero();
    assertThat(recovered).isEmpty();
  }

  @Test
  void aBatchThatAlwaysFailsReachesItsRecovererAlthoughEachFailureLeavesItsKeyHeld() {
    AtomicInteger runs = new AtomicInteger();
    listen(
        records -> {
          if (deliveries.get() % 3 == 0) {
            CLUSTER.advance(Duration.ofSeconds(31));
          }
          packer.pack(
              records.get(0),
              () -> {
                runs.incrementAndGet();
                throw new UnsureException("the application's own");
              });
        });
    assertEnd(List.of(), ALL);
    assertThat(runs).hasValue(1 + RETRIES);
  }

  @ParameterizedTest
  @ValueSource(strings = {"record", "payload", "without seeks", "not retried", "in a retry"})
  void aMismatchFailsOnlyItsRecord(String shape) {
    packer.pack(name("2").key(), "another order", () -> {});
    handler.setSeekAfterError(!shape.equals("without seeks"));
    if (shape.equals("not retried")) {
      handler.addNotRetryableExceptions(FingerprintMismatchException.class);
    }
    listen(
        records -> {
          if (shape.equals("in a retry") && deliveries.get() == 1) {
            throw new IllegalStateException("the application's own");
          }
          for (var record : records) {
            if (shape.equals("payload")) {
              packer.pack(topic + record.value(), record.value(), () -> packed.add(record.value()));
            } else {
              pack(record);
            }
          }
        });
    assertEnd(List.of("0", "1", "3", "4", "5"), List.of("2"));
  }

  @Test
  void aMismatchCommitsNoEarlierRecordThatHasNotRun() {
    packer.pack(name("2").key(), "another order", () -> {});
    listen(
        records -> {
          var backwards = new ArrayList<>(records);
          Collections.reverse(backwards);
          backwards.forEach(this::pack);
        });
    until(() -> recovered.size() == ALL.size());
    assertThat(packed).containsExactly("5", "4", "3");
  }

  @ParameterizedTest
  @ValueSource(strings = {"parsed", "parsed, in a retry", "record, in a retry"})
  @ExtendWith(OutputCaptureExtension.class)
  void aMismatchThatFailsTheWholeBatchIsLoggedOnce(String shape, CapturedOutput output) {
    packer.pack(name("1").key(), "another order", () -> {});
    boolean isParsed = shape.startsWith("parsed");
    listen(
        records -> {
          if (shape.endsWith("retry") && deliveries.get() == 1) {
            throw new IllegalStateException("the application's own");
          }
          for (var record : records) {
            String order = isParsed ? "order " + record.value() : record.value();
            packer.pack(topic + record.value(), order, () -> packed.add(record.value()));
          }
        });
    until(() -> committed() == ALL.size());
    assertThat(recovered).isEqualTo(isParsed ? ALL : List.of("1"));
    assertThat(output.getAll().lines().filter(line -> line.contains(topic + "-0@0..5")))
        .hasSize(isParsed ? 1 : 0)
        .allMatch(line -> line.contains("ERROR") && line.contains("BatchListenerFailedException"));
  }

  @ParameterizedTest
  @ValueSource(strings = {"delegating", "delegating, not retried", "mixed"})
  @ExtendWith(OutputCaptureExtension.class)
  void theWholeBatchIsAlsoLoggedBehindAnotherHandler(String shape, CapturedOutput output) {
    packer.pack(name("1").key(), "another order", () -> {});
    outerHandler =
        shape.equals("mixed")
            ? new CommonMixedErrorHandler(handler, handler)
            : new CommonDelegatingErrorHandler(handler);
    if (shape.endsWith("not retried")) {
      handler.addNotRetryableExceptions(FingerprintMismatchException.class);
    }
    listen(records -> records.forEach(this::pack));
    until(() -> committed() == ALL.size());
    assertThat(recovered).isEqualTo(ALL);
    assertThat(deliveries).hasValue(shape.endsWith("not retried") ? 1 : 1 + RETRIES);
    assertThat(output.getAll().lines().filter(line -> line.contains(topic + "-0@0..5"))).hasSize(1);
  }

  private void ship(ConsumerRecord<String, String> record) {
    Options options =
        Options.defaults().waitUpTo(Duration.ZERO).fingerprint(Fingerprints.of(record.value()));
    client.consume(name(record.value()), options, lease -> packed.add(record.value()));
  }

  @Test
  void theManualsListenerNamesTheRecordItselfAndRetryLaterIsRedelivered() {
    client.acquire(name("1"));
    packer.pack(name("2").key(), "another order", () -> {});
    listen(
        records -> {
          for (var record : records) {
            try {
              ship(record);
            } catch (RuntimeException error) {
              throw new BatchListenerFailedException("not shipped", error, record);
            }
          }
        });
    until(() -> deliveries.get() > 3 * RETRIES || !recovered.isEmpty());
    CLUSTER.advance(Duration.ofSeconds(31));
    assertEnd(List.of("0", "1", "3", "4", "5"), List.of("2"));
  }
}
