package tenure;

/** The previous holder, which neither completed nor released the record. */
public record TookOver(long token, String holder, long acquiredMs) {}
