package example.shop;

import java.time.Instant;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import tenure.spring.CurrentLease;
import tenure.spring.Idempotent;

@Service
public class Orders {
  public record Order(long id, int cents) {}

  public record Receipt(long order, Instant at) {}

  private final JdbcTemplate db;

  Orders(JdbcTemplate db) {
    this.db = db;
    db.execute("create table orders (id bigint, cents int)");
  }

  @Transactional
  @Idempotent(scope = "orders", key = "#order.id", fingerprint = "#order", ttl = "7d")
  public Receipt place(Order order) {
    if (!CurrentLease.get().mayHaveRun() || !isPlaced(order)) {
      db.update("insert into orders values (?, ?)", order.id(), order.cents());
    }
    return new Receipt(order.id(), Instant.now());
  }

  private boolean isPlaced(Order order) {
    return rows(order) > 0;
  }

  public int rows(Order order) {
    return db.queryForObject("select count(*) from orders where id = ?", Integer.class, order.id());
  }
}
