package queues;

import org.springframework.amqp.core.Message;
import org.springframework.amqp.rabbit.annotation.RabbitListener;

/** The same consumer without Tenure. */
class TwinListener {
  @RabbitListener(queues = "${queue:orders}")
  void receive(Message message) throws Exception {
    Orders.pack(Orders.parse(message.getBody()), null);
  }
}
