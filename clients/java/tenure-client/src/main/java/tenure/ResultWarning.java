package tenure;

/**
 * A warning that duplicate calls will not get an action's result exactly as it was returned, for
 * example because serialization changes it. The first caller got {@link Codec#forFirstCaller}.
 * Receive warnings with {@link TenureBuilder#resultListener}.
 */
public final class ResultWarning {
  private final String scope;

  /** Null if the recording has failed. */
  private final ReadBackException.Kind kind;

  private final String detail;

  ResultWarning(String scope, ReadBackException difference) {
    this(scope, difference.kind, difference.getMessage());
  }

  private ResultWarning(String scope, ReadBackException.Kind kind, String detail) {
    this.scope = scope;
    this.kind = kind;
    this.detail = detail;
  }

  /** The cluster has not kept a result, because it has more than {@code limit} bytes. */
  static ResultWarning oversized(String scope, String limit) {
    String detail = "result exceeds the scope's limit of " + limit + " bytes";
    return new ResultWarning(scope, ReadBackException.Kind.OTHER_DATA, detail);
  }

  static ResultWarning notRecorded(String scope, String why) {
    return new ResultWarning(scope, null, why);
  }

  /** Returns the scope (namespace) of the key whose result caused the warning. */
  public String scope() {
    return scope;
  }

  /**
   * Returns what is wrong with the result: {@code other_type} if duplicates get a value that
   * differs but serializes to the same data, as with other Java types or a codec that rounds,
   * {@code unreadable} if it is stored but cannot be deserialized, {@code not_kept} if a
   * placeholder is stored instead, or {@code not_recorded} if its background write failed after
   * {@link Options#returnEarly}.
   *
   * <p>A UUID, time, decimal or enum in a map of objects causes {@code other_type}: declare its
   * type. An interface, or a subclass with more fields, causes {@code unreadable}: annotate it with
   * {@code JsonTypeInfo}. A {@code READ_ONLY} property that has a value causes {@code not_kept}:
   * return a record with that value.
   */
  public String reason() {
    if (kind == null) {
      return "not_recorded";
    }
    return switch (kind) {
      case SAME_DATA -> "other_type";
      case UNDECODABLE -> "unreadable";
      case OTHER_DATA -> "not_kept";
    };
  }

  @Override
  public String toString() {
    if (kind == null) {
      return scope + ": a call returned early, and its result was not recorded: " + detail;
    }
    String effect =
        switch (kind) {
          case SAME_DATA -> "it is stored, and duplicates get the same data with other types";
          case UNDECODABLE -> "it is stored, and duplicates get NoResultException";
          case OTHER_DATA -> "it is not stored, and duplicates get NoResultException";
        };
    return scope + ": " + detail + "; " + effect;
  }
}
