package tenure;

/**
 * Where in the log, and at which cluster time, an answer was decided.
 *
 * @param via which node knew it: {@code leader}, {@code forwarded} or {@code local}. It is empty if
 *     the node does not say.
 */
public record At(long index, long term, long nowMs, String via) {}
