package queues;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.sql.SQLException;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import tenure.spring.CurrentLease;
import tenure.spring.Idempotent;

/** The manual's Kafka batch listener. It passes parsed values, which identify no record. */
@Import(BatchListener.Packer.class)
class BatchListener {
  @Autowired Packer packer;

  static class Packer {
    @Idempotent(scope = "packing", key = "#order.id", fingerprint = "#order.amount")
    public void pack(Order order) throws IOException, SQLException {
      Orders.pack(order, CurrentLease.get());
    }
  }

  @Bean
  static DefaultErrorHandler deadLetters(KafkaTemplate<?, ?> kafka) {
    return new DefaultErrorHandler(
        new DeadLetterPublishingRecoverer(
            kafka, (record, error) -> new TopicPartition(record.topic() + "-dead", 0)));
  }

  @KafkaListener(id = "${queue}", topics = "${queue}", batch = "true")
  void receive(List<ConsumerRecord<String, String>> records) {
    for (var record : records) {
      try {
        ship(record);
      } catch (RuntimeException error) {
        throw new BatchListenerFailedException("not shipped", error, record);
      }
    }
  }

  private void ship(ConsumerRecord<String, String> record) {
    try {
      Order order = Orders.parse(record.value().getBytes(UTF_8));
      if (System.getenv("TWIN") == null) {
        packer.pack(order);
      } else {
        Orders.pack(order, null);
      }
    } catch (IOException | SQLException error) {
      throw new IllegalStateException(error);
    }
  }
}
