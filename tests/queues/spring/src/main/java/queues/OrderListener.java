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
