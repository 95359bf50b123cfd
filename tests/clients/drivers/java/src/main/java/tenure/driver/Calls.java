package tenure.driver;

import tenure.Consumed;
import tenure.Outcome;
import tenure.Outcomes;
import tenure.Tenure;
import tools.jackson.databind.node.ObjectNode;

/** The wrappers of one subject. Each method waits for the end of its call. */
interface Calls {
  Outcome<Object> once(Tenure client, Step step) throws Exception;

  Consumed consume(Tenure client, Step step) throws Exception;

  ObjectNode lease(Tenure client, Step step) throws Exception;

  Outcomes<Object> many(Tenure client, Step step) throws Exception;

  void extend(Tenure client, Step step) throws Exception;

  void lock(Tenure client, Step step) throws Exception;

  void holders(Tenure client, Step step) throws Exception;
}
