package tenure;

/**
 * The response to {@code acquireAll}: {@link AcquiredAll} if the caller now holds all the keys,
 * {@link Replay} if they were all completed together, or {@link InProgress} if another caller holds
 * one of the keys. Otherwise, if only some keys are completed, or they were completed under
 * different leases or with different results, the call throws {@link RefusedException} with the
 * code {@code partly_complete}.
 */
public sealed interface AcquireAllOutcome permits AcquiredAll, Replay, InProgress {}
