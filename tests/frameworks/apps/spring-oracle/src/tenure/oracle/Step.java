package tenure.oracle;

import java.util.List;

/** The oracle's README describes each {@code op}. */
record Step(String op, String name, List<Step> steps, boolean commits, String isolation) {
  boolean sendsMail() {
    return op.equals("mail") || steps.stream().anyMatch(Step::sendsMail);
  }
}
