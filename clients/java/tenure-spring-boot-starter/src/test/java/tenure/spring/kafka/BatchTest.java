package tenure.spring.kafka;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;
import static tenure.spring.InShop.CLUSTER;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.CommonDelegatingErrorHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CommonMixedErrorHandler;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.context.EmbeddedKafka;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.kafka.transaction.KafkaTransactionManager;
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
    brokerProperties = {
      "group.initial.rebalance.delay.ms=0",
      "transaction.state.log.num.partitions=1",
      "transaction.state.log.replication.factor=1",
      "transaction.state.log.min.isr=1",
      "offsets.topic.num.partitions=1"
    })
@DirtiesContext
@Tag("costly")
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
  private Runnable configure = () -> {};

  @Autowired private Packer packer;
  @Autowired private Tenure client;
  @Autowired private EmbeddedKafkaBroker broker;
  @Autowired private KafkaRedelivery redelivery;
  private KafkaMessageListenerContainer<String, String> container;

  static class Packer {
    @Idempotent(
        scope = "packing",
        key = "#record.key()",
        fingerprint = "#record.value()",
        join = "true")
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
    configure.run();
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
    listen(records -> {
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
    listen(records -> {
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
  @ValueSource(
      strings = {
        "record",
        "parsed",
        "without seeks",
        "not retried",
        "in a retry",
        "delegating",
        "mixed"
      })
  void aMismatchFailsOnlyItsRecord(String shape) {
    packer.pack(name("2").key(), "another order", () -> {});
    handler.setSeekAfterError(!shape.equals("without seeks"));
    outerHandler =
        switch (shape) {
          case "mixed" -> new CommonMixedErrorHandler(handler, handler);
          case "delegating" -> new CommonDelegatingErrorHandler(handler);
          default -> handler;
        };
    if (shape.equals("not retried")) {
      handler.addNotRetryableExceptions(FingerprintMismatchException.class);
    }
    listen(records -> {
      if (shape.equals("in a retry") && deliveries.get() == 1) {
        throw new IllegalStateException("the application's own");
      }
      for (var record : records) {
        if (shape.equals("parsed")) {
          packer.pack(
              topic + record.value(), "order " + record.value(), () -> packed.add(record.value()));
        } else {
          pack(record);
        }
      }
    });
    assertEnd(List.of("0", "1", "3", "4", "5"), List.of("2"));
  }

  @Test
  void aSplitBatchCommitsNoRecordThatHasNotRun() throws Exception {
    packer.pack(name("2").key(), "another order", () -> {});
    client.acquire(name("4"));
    listen(records -> records.forEach(this::pack));
    until(() -> deliveries.get() > 20);
    container.stop();
    assertThat(committed()).isLessThanOrEqualTo(4);
    assertThat(packed).containsExactly("0", "1", "3");
    assertThat(recovered).containsExactly("2");
  }

  @Test
  void anInvalidKeyFailsOnlyItsRecordAndTheApplicationsInterceptorStays() {
    List<Integer> intercepted = new CopyOnWriteArrayList<>();
    configure =
        () ->
            container.setBatchInterceptor((records, consumer) -> {
              intercepted.add(records.count());
              return records;
            });
    listen(records ->
        records.forEach(record ->
            packer.pack(
                record.value().equals("2") ? "null" : record.key(),
                record.value(),
                () -> packed.add(record.value()))));
    assertEnd(List.of("0", "1", "3", "4", "5"), List.of("2"));
    assertThat(intercepted).startsWith(6, 1).hasSize(deliveries.get());
  }

  @Test
  void aMismatchFailsOnlyItsRecordInAContainerWithTransactions() {
    packer.pack(name("2").key(), "another order", () -> {});
    var producers =
        new DefaultKafkaProducerFactory<String, String>(KafkaTestUtils.producerProps(broker));
    producers.setTransactionIdPrefix(topic);
    var manager = new KafkaTransactionManager<>(producers);
    manager.setTransactionSynchronization(
        KafkaTransactionManager.SYNCHRONIZATION_ON_ACTUAL_TRANSACTION);
    outerHandler = null;
    configure =
        () -> {
          container.getContainerProperties().setKafkaAwareTransactionManager(manager);
          container.getContainerProperties().setBatchRecoverAfterRollback(true);
          container.setAfterRollbackProcessor(
              new DefaultAfterRollbackProcessor<>(
                  (record, error) -> recovered.add((String) record.value()),
                  new FixedBackOff(0, RETRIES),
                  new KafkaTemplate<>(producers),
                  true));
        };
    listen(records -> records.forEach(this::pack));
    until(() -> committed() == ALL.size());
    producers.destroy();
    // The first run of 0 and 1 was rolled back.
    assertThat(packed).containsExactly("0", "1", "0", "1", "3", "4", "5");
    assertThat(recovered).containsExactly("2");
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
    listen(records -> {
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
