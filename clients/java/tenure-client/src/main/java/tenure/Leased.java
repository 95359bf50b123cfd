package tenure;

/** The answer to {@link Tenure#tryLease}. A {@link Lease} must be closed. */
public sealed interface Leased permits Lease, Replay, InProgress {}
