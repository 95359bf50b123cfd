package checkout;

import java.net.http.HttpClient;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.HttpStatus;
import org.springframework.http.MediaType;
import org.springframework.http.ResponseEntity;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestAttribute;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.HttpClientErrorException;
import org.springframework.web.client.RestClient;
import tenure.Codec;
import tenure.Lease;
import tenure.ReceiptOptions;
import tenure.spring.web.IdempotencyFilter;
import tenure.spring.web.IdempotencyFilterCustomizer;
import tenure.spring.web.IdempotentEndpoint;

/**
 * A checkout that charges once and stores one order, even if it crashes between the two.
 *
 * <p>It needs Spring MVC, Spring JDBC, and the properties {@code tenure.idempotency.service},
 * {@code spring.datasource.url} and {@code provider.url}. docs/use/existing-application.md explains
 * the design, and links the tables.
 */
@SpringBootApplication(proxyBeanMethods = false)
@RestController
public class Checkout {
  record Quote(String account, String cart, long cents) {}

  record Charge(String id) {}

  /** The receipt of step 3. Without an order, it is the decision to refund the charge. */
  record Order(Long order, String charge) {}

  private static final class NoReceipt extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  private static final ReceiptOptions QUOTE = ReceiptOptions.defaults().step("quote");
  private static final ReceiptOptions ORDER = ReceiptOptions.defaults().step("order");

  private final DataSource pool;
  private final JdbcTemplate db;
  private final RestClient provider;

  Checkout(DataSource pool, @Value("${provider.url}") String providerUrl) {
    this.pool = pool;
    db = new JdbcTemplate(pool);
    var requests =
        new JdkClientHttpRequestFactory(
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build());
    requests.setReadTimeout(Duration.ofSeconds(10));
    provider = RestClient.builder().baseUrl(providerUrl).requestFactory(requests).build();
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Checkout.class, arguments);
  }

  /** A real service takes the account from its authentication: any client can write a header. */
  @Bean
  static IdempotencyFilterCustomizer account() {
    return filter -> filter.principal(request -> request.getHeader("X-Account"));
  }

  @PostMapping("/orders")
  @IdempotentEndpoint(receipt = "false") // even if other routes have whole-request receipts
  ResponseEntity<?> createOrder(
      @RequestBody Map<String, Object> body,
      @RequestHeader("X-Account") String account,
      @RequestAttribute(IdempotencyFilter.LEASE) Lease lease)
      throws SQLException {
    if (!(body.get("cart") instanceof String cart)) {
      return refuse(HttpStatus.BAD_REQUEST, "an order needs a cart");
    }

    // 1. Validate the cart once. A retry gets this quote, even if the cart is empty by then.
    var isRetry = new AtomicBoolean(true);
    Quote quote =
        lease.transaction(
            pool,
            Codec.json(Quote.class),
            QUOTE,
            tx -> {
              isRetry.set(false);
              return makeQuote(account, cart);
            });
    if (quote == null) {
      return refuse(HttpStatus.BAD_REQUEST, "the cart is empty");
    }

    // A late retry must not charge, because the provider may have forgotten the key.
    Order order = isRetry.get() ? readOrder(lease) : null;

    // 2. Charge the quoted amount. No database connection is held during this call.
    String charge =
        order != null ? order.charge() : chargeOnce(quote, lease.idempotencyKey(), isRetry.get());
    if (charge == null) {
      return refuse(HttpStatus.PAYMENT_REQUIRED, "the card was declined");
    }

    // 3. Store the order, and refund the charge unless the receipt has an order for it.
    if (order == null) {
      order =
          lease.transaction(pool, Codec.json(Order.class), ORDER, tx -> makeOrder(quote, charge));
    }
    if (order.order() == null || !order.charge().equals(charge)) {
      callProvider("/refunds", lease.idempotencyKey("refund"), Map.of("charge", charge))
          .toBodilessEntity();
    }
    return order.order() == null
        ? refuse(HttpStatus.CONFLICT, "the cart has changed, and the charge was refunded")
        : ResponseEntity.status(HttpStatus.CREATED).body(order);
  }

  /** Returns null if there is no receipt. Only then does the body run, and it leaves none. */
  private Order readOrder(Lease lease) throws SQLException {
    try {
      return lease.transaction(
          pool,
          Codec.json(Order.class),
          ORDER,
          tx -> {
            throw new NoReceipt();
          });
    } catch (NoReceipt absent) {
      return null;
    }
  }

  /** Returns the ID of the charge, which an earlier attempt may have made, or null if declined. */
  private String chargeOnce(Quote quote, String key, boolean isRetry) {
    if (isRetry) {
      Charge[] found =
          provider.get().uri("/charges?reference={key}", key).retrieve().body(Charge[].class);
      if (found.length > 0) {
        return found[0].id();
      }
    }
    try {
      var request = Map.of("cents", quote.cents(), "reference", key);
      return callProvider("/charges", key, request).body(Charge.class).id();
    } catch (HttpClientErrorException error) {
      if (error.getStatusCode() != HttpStatus.PAYMENT_REQUIRED) {
        throw error;
      }
      return null;
    }
  }

  /** Returns null if the cart is empty. JdbcTemplate shares the receipt's connection. */
  private Quote makeQuote(String account, String cart) {
    String sql = "SELECT sum(cents) FROM cart_items WHERE account = ? AND cart = ?";
    Long cents = db.queryForObject(sql, Long.class, account, cart);
    return cents == null ? null : new Quote(account, cart, cents);
  }

  /** Empties the cart into an order, unless its total has changed since the quote. */
  private Order makeOrder(Quote quote, String charge) {
    String sql =
        """
        WITH locked AS (
          SELECT id, cents FROM cart_items WHERE account = ? AND cart = ? FOR UPDATE
        ), emptied AS (
          DELETE FROM cart_items WHERE id IN (SELECT id FROM locked)
          AND (SELECT sum(cents) FROM locked) = ? RETURNING id
        )
        INSERT INTO orders (cart, cents, charge)
        SELECT ?, ?, ? WHERE EXISTS (SELECT FROM emptied) RETURNING id
        """;
    Object[] values = {
      quote.account(), quote.cart(), quote.cents(), quote.cart(), quote.cents(), charge
    };
    List<Long> ids = db.queryForList(sql, Long.class, values);
    return new Order(ids.isEmpty() ? null : ids.get(0), charge);
  }

  private RestClient.ResponseSpec callProvider(String path, String key, Object body) {
    return provider
        .post()
        .uri(path)
        .header("Idempotency-Key", key)
        .contentType(MediaType.APPLICATION_JSON)
        .body(body)
        .retrieve();
  }

  private static ResponseEntity<?> refuse(HttpStatus status, String error) {
    return ResponseEntity.status(status).body(Map.of("error", error));
  }
}
