package tenure;

/**
 * What {@code consume} returns. The message is done, so acknowledge it.
 *
 * @param ran true if this call ran the action, and false if the message was a duplicate
 * @param recorded false if the action has returned, but the cluster has not stored that. The client
 *     keeps trying in the background, unless the lease was lost. A duplicate may then run again.
 */
public record Consumed(boolean ran, boolean recorded) {}
