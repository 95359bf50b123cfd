package queues;

import java.time.Duration;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.stereotype.Component;
import tenure.FingerprintMismatchException;
import tenure.Fingerprints;
import tenure.Name;
import tenure.Options;
import tenure.RetryLaterException;
import tenure.Tenure;

@Component
class OrderListener {
  @Autowired Tenure tenure;
  @Autowired ConfigurableApplicationContext application;

  @RabbitListener(queues = "${queue:orders}")
  void receive(Message message) throws Exception {
    Order order = Orders.parse(message.getBody());
    Options options =
        Options.defaults().fingerprint(Fingerprints.of(order)).waitUpTo(Duration.ofSeconds(5));
    while (true) {
      try {
        tenure.consume(Name.of("packing", order.id()), options, lease -> Orders.pack(order, lease));
        return;
      } catch (RetryLaterException later) {
        if (application.isClosed()) {
          throw later; // requeues the message
        }
      } catch (FingerprintMismatchException mismatch) {
        throw new AmqpRejectAndDontRequeueException(mismatch);
      }
    }
  }
}
