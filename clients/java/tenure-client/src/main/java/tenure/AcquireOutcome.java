package tenure;

/**
 * The response to {@code acquire}: {@link Acquired} if the caller now holds the key's lease, {@link
 * Replay} if the key's action has already completed, or {@link InProgress} if another caller holds
 * the lease.
 */
public sealed interface AcquireOutcome permits Acquired, Replay, InProgress {}
