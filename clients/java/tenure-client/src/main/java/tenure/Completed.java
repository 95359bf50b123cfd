package tenure;

/**
 * The record is complete, and a majority has that on disk.
 *
 * @param already whether this token had completed it before. The first result stays.
 */
public record Completed(long token, long completedMs, long expiresMs, boolean already, At at) {}
