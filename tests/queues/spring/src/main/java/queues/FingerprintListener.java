package queues;

import tenure.Fingerprints;
import tenure.Options;

/** The manual's listener, with a fingerprint. */
class FingerprintListener extends OrderListener {
  @Override
  boolean consume(Order order, Options options) throws Exception {
    return super.consume(order, options.fingerprint(Fingerprints.of(order.amount())));
  }
}
