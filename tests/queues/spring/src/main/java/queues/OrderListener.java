package queues;

import com.rabbitmq.client.Channel;
import java.time.Duration;
import org.slf4j.LoggerFactory;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.stereotype.Component;
import tenure.FingerprintMismatchException;
import tenure.Name;
import tenure.Options;
import tenure.RetryLaterException;
import tenure.Tenure;

/**
 * A RabbitMQ consumer that packs each order once. Use a quorum queue, which has a delivery limit,
 * with a dead-letter exchange. {@code consumer_timeout} (30 minutes) bounds the wait.
 *
 * <p>It rejects failures itself. Spring Boot 3.5 nacks them, which from RabbitMQ 4.3 does not count
 * toward the delivery limit.
 */
@Component
class OrderListener {
  @Autowired Tenure tenure;
  @Autowired ConfigurableApplicationContext application;

  @RabbitListener(queues = "${queue:orders}", ackMode = "MANUAL")
  void receive(Message message, Channel channel) throws Exception {
    long tag = message.getMessageProperties().getDeliveryTag();
    try {
      Order order = Orders.parse(message.getBody());
      while (!consume(order, Options.defaults().waitUpTo(Duration.ofSeconds(5)))) {
        if (application.isClosed()) {
          channel.basicNack(tag, false, true);
          return;
        }
      }
      channel.basicAck(tag, false);
    } catch (Exception error) {
      LoggerFactory.getLogger(getClass()).error("an order has failed", error);
      channel.basicReject(tag, !(error instanceof FingerprintMismatchException));
    }
  }

  boolean consume(Order order, Options options) throws Exception {
    try {
      tenure.consume(Name.of("packing", order.id()), options, lease -> Orders.pack(order, lease));
      return true;
    } catch (RetryLaterException later) {
      return false;
    }
  }
}
