package tenure;

/**
 * The response to {@code acquireAll}: {@link AcquiredAll} if the caller now holds all the keys,
 * {@link Replay} if they were all completed together, or {@link InProgress} if another caller holds
 * one of the keys.
 */
public sealed interface AcquireAllOutcome permits AcquiredAll, Replay, InProgress {}
