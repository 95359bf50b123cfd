package tenure;

/**
 * The result of {@code once}.
 *
 * @param value what the action returned, here or before. It is null if the record has no result.
 * @param replayed whether the action ran before, and not in this call
 */
public record Outcome<T>(T value, boolean replayed) {}
