package tenure.bench;

import static java.util.concurrent.CompletableFuture.completedFuture;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.api.StatefulRedisConnection;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntSupplier;
import tools.jackson.databind.json.JsonMapper;

/** The benchmark's deduplication on Redis: two Lua scripts, on one shared connection of Lettuce. */
final class OnRedis implements AutoCloseable {
  private static final String ACQUIRE =
      """
      local state, result = unpack(redis.call("HMGET", KEYS[1], "state", "result"))
      if state then return {state, result} end
      redis.call("HSET", KEYS[1], "state", "in_progress", "attempt", ARGV[1])
      redis.call("PEXPIRE", KEYS[1], 30000)
      return {"acquired"}\
      """;
  private static final String COMPLETE =
      """
      if redis.call("HGET", KEYS[1], "attempt") ~= ARGV[1] then return 0 end
      redis.call("HSET", KEYS[1], "state", "complete", "result", ARGV[2])
      return redis.call("PEXPIRE", KEYS[1], 86400000)\
      """;
  private static final JsonMapper JSON = new JsonMapper();

  private final RedisClient client;
  private final StatefulRedisConnection<String, String> connection;
  private final String acquire;
  private final String complete;

  OnRedis(int port) {
    client = RedisClient.create(RedisURI.create("127.0.0.1", port));
    connection = client.connect();
    acquire = connection.sync().scriptLoad(ACQUIRE);
    complete = connection.sync().scriptLoad(COMPLETE);
  }

  int once(String key, IntSupplier action) {
    String attempt = UUID.randomUUID().toString();
    List<String> found = acquire(key, attempt).join();
    if (!found.get(0).equals("acquired")) {
      return JSON.readValue(found.get(1), Integer.class);
    }
    return complete(key, attempt, action.getAsInt()).join();
  }

  CompletableFuture<Integer> onceAsync(String key, IntSupplier action) {
    String attempt = UUID.randomUUID().toString();
    return acquire(key, attempt)
        .thenCompose(found ->
            found.get(0).equals("acquired")
                ? complete(key, attempt, action.getAsInt())
                : completedFuture(JSON.readValue(found.get(1), Integer.class)));
  }

  private CompletableFuture<List<String>> acquire(String key, String attempt) {
    return connection
        .async()
        .<List<String>>evalsha(acquire, ScriptOutputType.MULTI, new String[] {key}, attempt)
        .toCompletableFuture();
  }

  private CompletableFuture<Integer> complete(String key, String attempt, int value) {
    return connection
        .async()
        .evalsha(
            complete,
            ScriptOutputType.INTEGER,
            new String[] {key},
            attempt,
            JSON.writeValueAsString(value))
        .toCompletableFuture()
        .thenApply(done -> value);
  }

  @Override
  public void close() {
    client.shutdown();
  }
}
