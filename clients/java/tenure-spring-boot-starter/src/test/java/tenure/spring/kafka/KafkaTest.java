package tenure.spring.kafka;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static tenure.spring.InShop.CLUSTER;

import example.mail.Mails;
import example.mail.Steps;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.context.EmbeddedKafka;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Codec;
import tenure.Items;
import tenure.Name;
import tenure.Options;
import tenure.Payload;
import tenure.Tenure;
import tenure.testing.Fault;
import tenure.testing.Operation;

@SpringBootTest(
    classes = Mails.class,
    webEnvironment = SpringBootTest.WebEnvironment.NONE,
    properties = {
      "tenure.kafka.pause=5ms",
      "spring.kafka.listener.poll-timeout=50ms",
      "spring.kafka.consumer.auto-offset-reset=earliest",
      "spring.kafka.consumer.fetch-max-wait=10ms"
    })
@EmbeddedKafka(
    topics = "orders",
    partitions = 1,
    brokerProperties = {
      "group.initial.rebalance.delay.ms=0",
      "offsets.topic.num.partitions=1",
      "transaction.state.log.num.partitions=1",
      "transaction.state.log.replication.factor=1",
      "transaction.state.log.min.isr=1"
    })
@DirtiesContext
@Tag("costly")
final class KafkaTest {
  /** Spring's own handlers give up after ten. */
  private static final int DELIVERIES = 15;

  @Autowired private Mails mails;
  @Autowired private Mails.Mailer mailer;
  @Autowired private Steps steps;
  @Autowired private Tenure client;
  @Autowired private KafkaTemplate<String, String> kafka;
  @Autowired private ConsumerFactory<String, String> consumers;
  @Autowired private EmbeddedKafkaBroker broker;
  @Autowired private KafkaRedelivery redelivery;
  @Autowired private KafkaListenerEndpointRegistry listeners;
  private Admin admin;

  @DynamicPropertySource
  static void cluster(DynamicPropertyRegistry settings) {
    settings.add("tenure.endpoints", () -> String.join(",", CLUSTER.endpoints()));
  }

  @BeforeEach
  void connect() {
    admin = Admin.create(Map.of("bootstrap.servers", broker.getBrokersAsString()));
  }

  @AfterEach
  void forget() {
    listeners
        .getListenerContainersMatching(id -> !id.equals("mail"))
        .forEach(MessageListenerContainer::stop);
    admin.close();
    CLUSTER.clearFaults();
    mailer.sent.clear();
  }

  private static void until(Callable<Boolean> condition) {
    await().atMost(Duration.ofMinutes(2)).pollInterval(Duration.ofMillis(50)).until(condition);
  }

  private long send(String topic, String key, String text) {
    return kafka.send(topic, key, text).join().getRecordMetadata().offset();
  }

  private long committed(String group, String topic) {
    var offsets =
        admin
            .listConsumerGroupOffsets(group)
            .partitionsToOffsetAndMetadata()
            .toCompletionStage()
            .toCompletableFuture()
            .join();
    OffsetAndMetadata offset = offsets.get(new TopicPartition(topic, 0));
    return offset == null ? 0 : offset.offset();
  }

  /** Another consumer holds the second of three records, and then dies. */
  private void assertOffsetStays(String group, String topic) {
    Name held = Name.of("mail", group + "-held");
    client.acquire(held);
    long deliveries =
        CLUSTER.fault(Fault.delay(Duration.ZERO).on(Operation.ACQUIRE).on(held).always());
    send(topic, group + "-before", "before");
    long offset = send(topic, held.key(), "held");
    long last = send(topic, group + "-after", "after");
    until(() -> CLUSTER.fired(deliveries) >= DELIVERIES || committed(group, topic) > offset);
    assertThat(committed(group, topic)).isLessThanOrEqualTo(offset);
    assertThat(mailer.sent).containsExactly("before");
    CLUSTER.advance(Duration.ofSeconds(31));
    until(() -> committed(group, topic) > last);
    assertThat(mailer.sent).containsExactly("before", "held", "after");
  }

  @Test
  void aDuplicateIsSkippedAndAFailureGoesToTheUsualHandler() {
    send("orders", "1", "first");
    send("orders", "1", "duplicate");
    send("orders", "2", "undeliverable");
    long last = send("orders", "3", "last");
    until(() -> committed("mail", "orders") > last);
    assertThat(mailer.sent).containsExactly("first", "last");
  }

  @Test
  void theOffsetStaysWhileAnotherHoldsTheKey() {
    assertOffsetStays("mail", "orders");
  }

  @ParameterizedTest
  @ValueSource(strings = {"retained", "batch", "batch-retained", "batch-failed", "transaction"})
  void theOffsetStaysInEachKindOfContainer(String kind) {
    broker.addTopics(kind);
    ContainerProperties properties = new ContainerProperties(kind);
    properties.setGroupId(kind);
    properties.setPollTimeout(50);
    var failsOnce = new AtomicBoolean(kind.contains("failed"));
    BatchMessageListener<String, String> batches =
        records -> {
          for (var record : records) {
            if (record.value().equals("held") && failsOnce.getAndSet(false)) {
              // After any other exception, Spring retries without asking the error handler again.
              throw new BatchListenerFailedException("failed", new IllegalStateException(), record);
            }
            mails.confirm(record);
          }
        };
    properties.setMessageListener(
        kind.contains("batch") ? batches : (MessageListener<String, String>) mails::confirm);
    var producers = transactional(kind);
    if (kind.contains("transaction")) {
      properties.setKafkaAwareTransactionManager(synchronizing(producers));
    }
    var container = new KafkaMessageListenerContainer<>(consumers, properties);
    if (kind.contains("retained")) {
      DefaultErrorHandler own = new DefaultErrorHandler();
      own.setSeekAfterError(false);
      container.setCommonErrorHandler(own);
    }
    redelivery.applyTo(container);
    container.start();
    try {
      assertOffsetStays(kind, kind);
    } finally {
      container.stop();
      producers.destroy();
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"once", "many", "annotation", "hidden-commit"})
  void aCallThatLacksAChoiceIsRedeliveredAndNeverSkipped(String call) {
    String topic = "unchosen-" + call;
    broker.addTopics(topic);
    ContainerProperties properties = new ContainerProperties(topic);
    properties.setGroupId(topic);
    properties.setPollTimeout(50);
    var producers = transactional(topic);
    var transactions =
        call.equals("hidden-commit")
            ? new KafkaTransactionManager<>(producers)
            : synchronizing(producers);
    properties.setKafkaAwareTransactionManager(transactions);
    var deliveries = new AtomicInteger();
    Options chosen = Options.defaults().join(false).independent(true);
    properties.setMessageListener(
        (MessageListener<String, String>)
            record -> {
              boolean isFixed = deliveries.incrementAndGet() > DELIVERIES;
              Name name = Name.of(topic, record.key());
              Options options = isFixed ? chosen : Options.defaults();
              Runnable mail = () -> mailer.sent.add("delivery " + deliveries);
              if (call.equals("once")) {
                client.once(name, options, lease -> mail.run());
              } else if (call.equals("many")) {
                client.onceMany(
                    Items.of(List.of(name), (Name same) -> same),
                    Codec.none(),
                    options.join(false),
                    (item, lease) -> {
                      mail.run();
                      return null;
                    });
              } else if (isFixed) {
                steps.unjoined(topic, mail);
              } else if (call.equals("annotation")) {
                steps.unchosen(topic, mail);
              } else {
                mails.confirm(record);
              }
            });
    var container = new KafkaMessageListenerContainer<>(consumers, properties);
    redelivery.applyTo(container);
    container.start();
    try {
      long offset = send(topic, "1", "first");
      until(() -> committed(topic, topic) > offset);
      assertThat(mailer.sent).containsExactly("delivery " + (DELIVERIES + 1));
    } finally {
      container.stop();
      producers.destroy();
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"future", "batch-future", "own-future", "mono", "async-acks", "handled"})
  void eachShapeOfListenerOutlastsAnOutage(String shape) {
    broker.addTopics(shape);
    long refusals = CLUSTER.fault(Fault.answer("storage_full").on(Operation.ACQUIRE).always());
    List<String> texts = IntStream.range(0, 5).mapToObj(i -> shape + i).toList();
    texts.forEach(text -> send(shape, text, text));
    long last = send(shape, texts.get(0), texts.get(0));
    listeners.getListenerContainer(shape).start();
    until(() -> CLUSTER.fired(refusals) >= DELIVERIES || committed(shape, shape) > 0);
    assertThat(committed(shape, shape)).isZero();
    CLUSTER.clearFaults();
    until(() -> committed(shape, shape) > last);
    assertThat(mailer.sent).containsExactlyInAnyOrderElementsOf(texts);
  }

  @ParameterizedTest
  @ValueSource(strings = {"nack", "nack-header"})
  void aNackRunsAgainAndDuplicatesAreAcknowledged(String shape) {
    broker.addTopics(shape);
    client.once(
        Name.of("mail", "unreadable"),
        Codec.raw(),
        Options.defaults(),
        lease -> Payload.ofText("{not json"));
    listeners.getListenerContainer(shape).start();
    for (String key : List.of(shape, shape, "unreadable")) {
      long offset = send(shape, key, key);
      until(() -> committed(shape, shape) > offset);
    }
    assertThat(mailer.sent).containsExactly(shape);
  }

  @Test
  void aKafkaTransactionThatHidesItsCommitIsRefused() {
    var producers = transactional("hidden");
    var hiding = new TransactionTemplate(new KafkaTransactionManager<>(producers));
    var record = new ConsumerRecord<>("orders", 0, 0, "hidden", "hidden");
    assertThatThrownBy(() -> hiding.executeWithoutResult(status -> mails.confirm(record)))
        .hasMessageContaining("setTransactionSynchronization");
    assertThat(mailer.sent).isEmpty();
    producers.destroy();
  }

  private DefaultKafkaProducerFactory<String, String> transactional(String prefix) {
    var producers =
        new DefaultKafkaProducerFactory<String, String>(
            kafka.getProducerFactory().getConfigurationProperties());
    producers.setTransactionIdPrefix(prefix);
    return producers;
  }

  private static KafkaTransactionManager<String, String> synchronizing(
      DefaultKafkaProducerFactory<String, String> producers) {
    var manager = new KafkaTransactionManager<>(producers);
    manager.setTransactionSynchronization(
        KafkaTransactionManager.SYNCHRONIZATION_ON_ACTUAL_TRANSACTION);
    return manager;
  }
}
