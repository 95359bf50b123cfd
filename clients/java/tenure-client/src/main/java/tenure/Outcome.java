package tenure;

/**
 * The return value of {@code once}: the action's result, and whether the call was a duplicate.
 *
 * @param value what the action returned, in this call or an earlier one; null if it returned null
 *     or has no result
 * @param replayed true if the value is the stored result of an earlier call, so the action did not
 *     run now
 */
public record Outcome<T>(T value, boolean replayed) {}
