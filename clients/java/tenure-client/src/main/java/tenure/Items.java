package tenure;

import static java.util.Objects.requireNonNull;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;

/** The items of {@code onceMany}, such as the messages of a poll, and the record of each. */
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

  /** If {@code name} throws, only that item fails. */
  public static <I> Items<I> of(Iterable<? extends I> items, Function<? super I, Name> name) {
    List<I> list = new ArrayList<>();
    items.forEach(list::add);
    return new Items<>(list, requireNonNull(name, "name"), null);
  }

  /** Returns a copy in which each item has the fingerprint that the function computes for it. */
  public Items<I> fingerprints(Function<? super I, String> fingerprint) {
    return new Items<>(list, name, requireNonNull(fingerprint, "fingerprint"));
  }
}
