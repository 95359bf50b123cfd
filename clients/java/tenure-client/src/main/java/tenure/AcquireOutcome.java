package tenure;

/** The answer to an acquire. */
public sealed interface AcquireOutcome permits Acquired, Replay, InProgress {}
