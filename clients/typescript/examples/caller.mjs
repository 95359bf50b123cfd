// Calls an idempotent API, and retries with the same key. docs/use/calling.md has the rules.
import axios from "axios"; // only for postWithAxios

async function retry(send) {
  const deadline = Date.now() + 120_000;
  for (;;) {
    let after, cause;
    try {
      const response = await send(AbortSignal.timeout(30_000));
      after = response.headers.get("retry-after");
      const asksForRetry = after || [408, 425, 429].includes(response.status);
      if (response.status < (asksForRetry ? 400 : 500)) return response;
    } catch (error) {
      cause = error;
    }
    const pause = 1000 * (Number(after) || 5);
    if (Date.now() + pause > deadline) throw new Error("outcome unknown", { cause });
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}

export const postWithFetch = (url, key, order) =>
  retry(async (signal) => {
    const headers = { "Idempotency-Key": key, "Content-Type": "application/json" };
    const response = await fetch(url, {
      method: "POST",
      headers,
      body: JSON.stringify(order),
      signal,
    });
    await response.clone().blob(); // the body can break off too
    return response;
  });

export const postWithAxios = (url, key, order) =>
  retry((signal) =>
    axios.post(url, order, { headers: { "Idempotency-Key": key }, validateStatus: null, signal }),
  );
