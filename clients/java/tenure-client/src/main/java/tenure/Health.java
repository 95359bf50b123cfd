package tenure;

/**
 * Whether the client reaches a node of its cluster that has caught up and knows a leader.
 *
 * @param detail which node is ready, or why none is
 */
public record Health(boolean ready, String detail) {}
