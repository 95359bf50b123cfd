package tenure.internal;

import tools.jackson.databind.JsonNode;

/**
 * The answer that ends a call: an outcome, or a refusal by the rules of a record.
 *
 * @param unsettled whether an earlier send may have committed, or still may
 * @param sentAt a time before the send that was answered
 */
public record Reply(JsonNode body, boolean unsettled, long sentAt) {}
