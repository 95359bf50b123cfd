package tenure.testing;

/** A kind of request, for {@link Fault#on(Operation)}. */
public enum Operation {
  ACQUIRE,
  COMPLETE,
  RELEASE,
  ABANDON,
  EXTEND,
  GET,
  WAIT
}
