package tenure;

/** The answer to an acquire of several records. */
public sealed interface AcquireAllOutcome permits AcquiredAll, Replay, InProgress {}
