package example.mail;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.stereotype.Component;
import tenure.spring.Idempotent;

/** The consumer of the manual. */
@SpringBootApplication(proxyBeanMethods = false)
public class Mails {
  @Component
  public static class Mailer {
    public final List<String> sent = new CopyOnWriteArrayList<>();

    void send(String text) {
      if (text.equals("undeliverable")) {
        throw new IllegalArgumentException("no such address");
      }
      sent.add(text);
    }
  }

  private final Mailer mailer;

  Mails(Mailer mailer) {
    this.mailer = mailer;
  }

  @KafkaListener(id = "mail", topics = "orders")
  @Idempotent(scope = "mail", key = "#order.key()")
  public void confirm(ConsumerRecord<String, String> order) {
    mailer.send(order.value());
  }
}
