package tenure;

/** The lease is extended. It is never shortened. */
public record Extended(long token, long leaseUntilMs, At at) {}
