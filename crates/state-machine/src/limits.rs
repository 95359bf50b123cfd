//! The limits of all values in requests. A value over its limit is refused before the log, and
//! never rounded.

/// Longest scope, in characters.
pub const SCOPE_CHARS: usize = 128;
/// Longest key, in characters.
pub const KEY_CHARS: usize = 255;
/// Longest attempt, in characters: a UUID takes 36.
pub const ATTEMPT_CHARS: usize = 64;
/// Longest holder, in characters.
pub const HOLDER_CHARS: usize = 128;

/// Shortest lease, in milliseconds. With less than 2 ms, no heartbeat could come in time.
pub const LEASE_MIN_MS: u64 = 2;
/// Longest lease, in milliseconds: a day. Longer actions need heartbeats.
pub const LEASE_MAX_MS: u64 = 24 * 60 * 60 * 1000;
/// Default lease, in milliseconds.
pub const LEASE_DEFAULT_MS: u64 = 30 * 1000;

/// Shortest ttl, in milliseconds.
pub const TTL_MIN_MS: u64 = 1;
/// Longest ttl, in milliseconds: 3650 days.
pub const TTL_MAX_MS: u64 = 3650 * 24 * 60 * 60 * 1000;
/// Default ttl, in milliseconds.
pub const TTL_DEFAULT_MS: u64 = 24 * 60 * 60 * 1000;

/// Longest wait of an acquire or a `wait`, in milliseconds.
pub const WAIT_MAX_MS: u64 = 60 * 1000;

/// Largest payload body, in bytes, inclusive.
pub const BODY_BYTES: usize = 1024 * 1024;
/// Longest payload type, in bytes.
pub const TYPE_BYTES: usize = 255;
/// Most attributes of a payload.
pub const ATTRIBUTES: usize = 64;
/// Largest sum of attribute names and values, in bytes.
pub const ATTRIBUTES_BYTES: usize = 16 * 1024;

/// Fewest hex digits of a fingerprint: 64 bits.
pub const FINGERPRINT_MIN: usize = 16;
/// Most hex digits of a fingerprint: 512 bits.
pub const FINGERPRINT_MAX: usize = 128;

/// Largest token. JSON readers in other languages keep integers exact up to this number.
pub const TOKEN_MAX: u64 = (1 << 53) - 1;

/// Most records that one purge deletes.
pub const PURGE_MAX: u32 = 10_000;
/// Default limit of a purge.
pub const PURGE_DEFAULT: u32 = 1000;

/// Most records that one command of a leader names. With all names at their limits it fits into an
/// entry.
pub const ENTRY_NAMES: usize = 256;

/// Most commands in one batch request.
pub const BATCH_COMMANDS: usize = 128;
/// Most payload bytes in one batch request.
pub const BATCH_BYTES: usize = 1024 * 1024;

/// Most commands in one log entry.
pub const ENTRY_COMMANDS: usize = 256;
/// Most bytes of commands in one log entry. A single larger command gets its own entry.
pub const ENTRY_BYTES: usize = 1024 * 1024;

/// Most quotas.
pub const QUOTAS: usize = 10_000;
/// Most steal policies: manual scopes and prefixes, and the exceptions to them.
pub const POLICIES: usize = 1000;
/// Most names in a command on several records.
pub const ALL_NAMES: usize = 16;
/// Maximum slots of a semaphore.
pub const SLOTS: u16 = 256;
/// Largest number of new records in a second that a quota can allow.
pub const QUOTA_PER_SECOND: u32 = 1_000_000;

/// Longest id of a credential, in characters.
pub const CREDENTIAL_ID_CHARS: usize = 16;
/// Longest name of a credential, in characters.
pub const CREDENTIAL_NAME_CHARS: usize = 128;
/// Most scopes in the grants of one credential.
pub const CREDENTIAL_GRANTS: usize = 64;
/// Most secrets of one credential that are valid at the same time, because of rotations that
/// overlap.
pub const CREDENTIAL_SECRETS: usize = 4;
/// Longest life of a credential that expires, in milliseconds: 3650 days.
pub const CREDENTIAL_MAX_MS: u64 = TTL_MAX_MS;
/// Longest overlap of a rotation, in milliseconds: 90 days.
pub const OVERLAP_MAX_MS: u64 = 90 * 24 * 60 * 60 * 1000;
/// Most credentials of a cluster.
pub const CREDENTIALS: usize = 10_000;
/// Maximum number of revoked or replaced secrets that a cluster remembers.
pub const TOMBSTONES: usize = 10_000;
/// Places beyond [`CREDENTIALS`] for admin credentials that never expire. So an operator who has lost
/// all others, or restores a backup, can always make one.
pub const CREDENTIALS_OF_ADMINS: usize = 16;
/// Most bytes of all credentials. They are kept in memory, and in one value on disk. 10 000 with a
/// few scopes each fit. The places of admins have 1 KiB each beside that.
pub const CREDENTIALS_BYTES: usize = 8 * 1024 * 1024;
