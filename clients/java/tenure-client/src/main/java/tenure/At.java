package tenure;

/**
 * The position in the cluster's Raft log, and the time, at which a response was decided.
 *
 * @param index the index in the Raft log
 * @param term the Raft term
 * @param nowMs the cluster's clock, in milliseconds, which can lag behind Unix time
 * @param via how the request was served: {@code leader} by the leader, {@code forwarded} through
 *     another node to the leader, or {@code local} from the contacted node's own copy. Empty if the
 *     node does not say.
 */
public record At(long index, long term, long nowMs, String via) {}
