package tenure;

import java.util.List;
import java.util.Optional;

/**
 * The caller holds all the records, with one token.
 *
 * @param tookOver the previous holder of each record, in the order of the names
 * @param manual whether any of them is in a manual scope
 */
public record AcquiredAll(
    long token,
    long leaseUntilMs,
    boolean resumed,
    List<Optional<TookOver>> tookOver,
    boolean manual,
    String attempt,
    At at)
    implements AcquireAllOutcome {}
