package tenure;

/**
 * The result of {@link Tenure#tryLease}: a {@link Lease} if the caller now holds the key and must
 * later close the lease, a {@link Replay} if the key has already completed, or {@link InProgress}
 * if another caller holds it.
 */
public sealed interface Leased permits Lease, Replay, InProgress {}
