package tenure;

import static java.util.Objects.requireNonNull;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;

/**
 * The input of {@code onceMany} and {@code onceTogether}: a batch of items, such as the messages of
 * one poll, and a function that gives each item's idempotency key.
 */
public final class Items<I> {
  final List<I> list;
  final Function<? super I, Name> name;
  final Function<? super I, String> fingerprint;

  private Items(
      List<I> list, Function<? super I, Name> name, Function<? super I, String> fingerprint) {
    this.list = list;
    this.name = name;
    this.fingerprint = fingerprint;
  }

  /**
   * Creates a batch for {@code onceMany} or {@code onceTogether}. The function {@code name} gives
   * each item's scope and idempotency key. If it throws for an item, only that item fails.
   */
  public static <I> Items<I> of(Iterable<? extends I> items, Function<? super I, Name> name) {
    List<I> list = new ArrayList<>();
    items.forEach(list::add);
    return new Items<>(list, requireNonNull(name, "name"), null);
  }

  /**
   * Returns a copy of the batch in which the function computes each item's fingerprint (request
   * hash). An item fails if its key was completed with a different fingerprint, or if the batch's
   * first item with that key has a different fingerprint. A null fingerprint is not compared.
   */
  public Items<I> fingerprints(Function<? super I, String> fingerprint) {
    return new Items<>(list, name, requireNonNull(fingerprint, "fingerprint"));
  }
}
