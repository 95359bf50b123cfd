package tenure;

/**
 * The result of a health check of the cluster.
 *
 * @param ready whether the client can reach a node that is up to date and knows a leader
 * @param detail a message for people: which node is ready, or why none is
 */
public record Health(boolean ready, String detail) {}
