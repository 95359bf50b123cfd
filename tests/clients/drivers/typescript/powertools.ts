/** The step `powertools`. */

import {
  IdempotencyAlreadyInProgressError,
  IdempotencyConfig,
  IdempotencyPersistenceLayerError,
  IdempotencyValidationError,
  makeIdempotent,
} from "@aws-lambda-powertools/idempotency";
import { makeHandlerIdempotent } from "@aws-lambda-powertools/idempotency/middleware";
import middy from "@middy/core";
import type { Context } from "aws-lambda";
import type { Client } from "tenure";
import { TenurePersistenceLayer } from "tenure/powertools";

import { outcomeOf } from "./outcomes.js";
import type { Ended, Gates, Step } from "./protocol.js";
import { showJson } from "./values.js";

const stores = new Map<string, TenurePersistenceLayer>();
/** Equal events are one object, which is the harder case for the store. */
const events = new Map<string, object>();

export async function invoke(client: Client, gates: Gates, step: Step): Promise<Ended> {
  const name = JSON.stringify([step.client, step.scope]);
  const persistenceStore =
    stores.get(name) ?? new TenurePersistenceLayer(client, { scope: step.scope });
  stores.set(name, persistenceStore);
  const event = events.get(JSON.stringify(step.event)) ?? step.event;
  events.set(JSON.stringify(step.event), event);
  const config = new IdempotencyConfig({
    eventKeyJmesPath: "id",
    ...(step.validate === true && { payloadValidationJmesPath: "amount" }),
  });
  const options = { persistenceStore, config, keyPrefix: step.function };
  let outcome = "replayed";
  const action: (event: object, context: Context) => Promise<unknown> = async () => {
    outcome = "ran";
    return JSON.parse((await gates.pass(step, {}, [])).value ?? "null") as unknown;
  };
  const handler =
    step.middy === true
      ? middy(action, { timeoutEarlyInMillis: 0 }).use(makeHandlerIdempotent(options))
      : makeIdempotent(action, options);
  const context = { getRemainingTimeInMillis: () => step.remaining_ms ?? 30_000 } as Context;
  try {
    const value = showJson(await handler(event, context));
    return { outcome, value };
  } catch (error) {
    if (error instanceof IdempotencyAlreadyInProgressError) {
      return { outcome: "in_progress", message: error.message };
    }
    if (error instanceof IdempotencyValidationError) {
      return { outcome: "mismatch", message: error.message };
    }
    return outcomeOf(error instanceof IdempotencyPersistenceLayerError ? error.cause : error);
  }
}
