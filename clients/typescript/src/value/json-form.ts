/** The type of a result after the default codec has stored it. */

type Method = (...given: never[]) => unknown;

/** What keeps its type in a replay, or is refused by the codec. */
type Kept =
  | string
  | number
  | boolean
  | bigint
  | null
  | undefined
  // eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- the result of an action
  | void
  | Date
  | Uint8Array
  | ReadonlyMap<unknown, unknown>
  | ReadonlySet<unknown>;

/**
 * The type that a duplicate gets for a result of type `T` with the default codec: an object has no
 * methods, and a value with `toJSON` is what that method returns. Plain data, a `bigint`, a `Date`
 * and bytes keep their types.
 */
export type JsonForm<T> = unknown extends T
  ? T
  : T extends Kept
    ? T
    : T extends { toJSON(...given: never[]): infer Json }
      ? Json
      : T extends readonly unknown[]
        ? { [Place in keyof T]: JsonForm<T[Place]> }
        : { [Name in keyof T as IsMethod<T[Name]> extends true ? never : Name]: JsonForm<T[Name]> };

type IsMethod<Member> = unknown extends Member ? false : [Member] extends [Method] ? true : false;

/** The result of a call with the codec `C`, whose body may have run in an earlier attempt. */
export type Returned<T, C> = [C] extends [undefined] ? T | JsonForm<T> : T;
