package tenure.bench;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Random;
import java.util.UUID;
import java.util.function.Function;
import java.util.function.IntFunction;
import tenure.Codec;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;
import tools.jackson.core.type.TypeReference;
import tools.jackson.databind.json.JsonMapper;

/**
 * Times serial calls with results of 1 kB to 900 kB, beside the same requests written by hand.
 *
 * <p>The plain side is the least that a program can do: Jackson for the result, base64 because the
 * API needs it, and {@link HttpClient} to the leader. No JSON codec passes over the base64. The two
 * sides take turns call by call. A size is that of the stored JSON, where bytes are base64.
 */
final class ResultSizes {
  /** The first half of the calls only warms the JVM up. */
  private static final List<Size> SIZES =
      List.of(new Size(1000, 1000), new Size(100_000, 200), new Size(900_000, 40));

  private static final String LINE =
      "The parcel left the depot at noon, and the driver noted \"nobody at home\".\n";
  private static final String BODY = "\"body\":\"";
  private static final JsonMapper JSON = new JsonMapper();

  private final HttpClient http =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final Tenure tenure;
  private final String leader;

  private record Size(int bytes, int calls) {}

  record Row(
      int id,
      String customer,
      String email,
      int cents,
      double weight,
      boolean paid,
      String note,
      List<String> tags) {
    static Row of(int n) {
      return new Row(
          n,
          "customer-" + n,
          "user" + n + "@example.com",
          n * 37 % 100_000,
          n % 400 + 0.25,
          n % 2 == 0,
          null,
          List.of("retail", "priority"));
    }
  }

  record Tree(String name, List<Double> at, Tree inner) {
    static Tree of(int n, int depth) {
      Tree inner = depth > 0 ? of(n + 1, depth - 1) : null;
      return new Tree("Zürich 東京 " + n, List.of(Math.sqrt(n + 0.5)), inner);
    }
  }

  ResultSizes(Tenure tenure, String leader) {
    this.tenure = tenure;
    this.leader = leader;
  }

  void report(List<String> kinds) {
    System.out.println("| Java, result | call | Tenure, ms | plain, ms | ratio |");
    System.out.println("|---|---|---|---|---|");
    for (String kind : kinds) {
      for (Size size : SIZES) {
        int bytes = size.bytes();
        switch (kind) {
          case "rows" ->
              rows(kind, size, new TypeReference<List<Row>>() {}, listOf(Row::of, bytes));
          case "text" ->
              rows(
                  kind,
                  size,
                  new TypeReference<String>() {},
                  LINE.repeat(bytes / (sizeOf(LINE) - 2)));
          case "bytes" -> rows(kind, size, new TypeReference<byte[]>() {}, random(bytes * 3 / 4));
          case "nested" ->
              rows(
                  kind,
                  size,
                  new TypeReference<List<Tree>>() {},
                  listOf(n -> Tree.of(n, 6), bytes));
          default ->
              throw new IllegalArgumentException("the kinds are rows, text, bytes and nested");
        }
      }
    }
  }

  private static <T> List<T> listOf(IntFunction<T> item, int bytes) {
    List<T> items = new ArrayList<>();
    for (int left = bytes; left > 0; left -= sizeOf(items.getLast()) + 1) {
      items.add(item.apply(items.size()));
    }
    return items;
  }

  private static int sizeOf(Object value) {
    return JSON.writeValueAsBytes(value).length;
  }

  private static byte[] random(int length) {
    byte[] bytes = new byte[length];
    new Random(length).nextBytes(bytes);
    return bytes;
  }

  private <T> void rows(String kind, Size size, TypeReference<T> type, T value) {
    Codec<T> codec = Codec.json(type);
    List<Function<String, T>> sides =
        List.of(
            key ->
                tenure
                    .once(Name.of("bench", key), codec, Options.defaults(), lease -> value)
                    .value(),
            key -> plainOnce("plain-" + key, type, value));
    // For first calls and replays, and each side.
    double[][][] millis = new double[2][2][size.calls()];
    for (int turn = 0; turn < size.calls(); turn++) {
      String key = UUID.randomUUID().toString();
      for (double[][] ofCall : millis) {
        for (int side : new int[] {turn % 2, 1 - turn % 2}) {
          long began = System.nanoTime();
          T returned = sides.get(side).apply(key);
          ofCall[side][turn] = (System.nanoTime() - began) / 1e6;
          if (turn == 0 && !Objects.deepEquals(returned, value)) {
            throw new IllegalStateException(kind + " came back as another value");
          }
        }
      }
    }
    for (int call = 0; call < 2; call++) {
      double ours = warmMedian(millis[call][0]);
      double plain = warmMedian(millis[call][1]);
      System.out.printf(
          Locale.ROOT,
          "| %s, %d kB | %s | %.2f | %.2f | %.2f |%n",
          kind,
          size.bytes() / 1000,
          call == 0 ? "first" : "replay",
          ours,
          plain,
          ours / plain);
    }
  }

  private static double warmMedian(double[] all) {
    return Arrays.stream(all).skip(all.length / 2).sorted().toArray()[all.length / 4];
  }

  /** {@code once} without retries, heartbeats, or any check of the value. */
  private <T> T plainOnce(String key, TypeReference<T> type, T value) {
    String name = "\"scope\":\"bench\",\"key\":\"" + key + "\"";
    String answer = post("acquire", "{" + name + "}");
    int start = answer.indexOf(BODY) + BODY.length();
    if (start >= BODY.length()) {
      String body = answer.substring(start, answer.indexOf('"', start));
      return JSON.readValue(Base64.getDecoder().decode(body), type);
    }
    long token = JSON.readTree(answer).path("token").longValue();
    String body = Base64.getEncoder().encodeToString(JSON.writeValueAsBytes(value));
    String head = name + ",\"token\":" + token + ",\"payload\":{\"type\":\"application/json\",";
    post("complete", "{" + head + BODY + body + "\"}}");
    return value;
  }

  private String post(String command, String body) {
    HttpRequest request =
        HttpRequest.newBuilder(URI.create("http://" + leader + "/v1/" + command))
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofByteArray(body.getBytes(ISO_8859_1)))
            .build();
    try {
      HttpResponse<byte[]> response = http.send(request, HttpResponse.BodyHandlers.ofByteArray());
      String answer = new String(response.body(), ISO_8859_1);
      if (response.statusCode() != 200) {
        throw new IOException(answer);
      }
      return answer;
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      throw new IllegalStateException(interrupt);
    }
  }
}
