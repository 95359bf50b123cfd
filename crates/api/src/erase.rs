//! Erasing records: the request, the answer, and how a long erase goes on.
//!
//! A request deletes as much as fits into its time, and says where the next one goes on. So each
//! request ends soon, and a change of the leader interrupts nothing. All requests of one erase share
//! its *beginning*. What was acquired later is kept, and so is what was completed later, unless running
//! actions are erased, too.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use tenure_state_machine::limits::{KEY_CHARS, TOKEN_MAX};
use tenure_state_machine::{At, Invalid, Name, check_scope};

use crate::json::Fields;
use crate::refusal::Refusal;

/// Marks an [`EraseFrom::through`] that is a time. No token has this bit.
const TIME: u64 = 1 << 63;

/// Which records to delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EraseRequest {
    /// The records.
    pub what: EraseWhat,
    /// Whether to delete IN_PROGRESS records, too. Their holders then lose their leases.
    pub in_progress: bool,
    /// Where an earlier request has ended. The first one has None, or only says when the erase began.
    pub from: Option<EraseFrom>,
    /// After this moment of cluster time nothing is deleted, in milliseconds.
    pub not_after_ms: Option<u64>,
}

/// One record, or many of one scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EraseWhat {
    /// This record.
    Record(Name),
    /// All records of a scope whose keys begin with `prefix`.
    Keys {
        /// The scope.
        scope: String,
        /// The empty text means the whole scope.
        prefix: String,
    },
}

/// Where an erase goes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EraseFrom {
    /// When the erase began: see [`EraseFrom::began_ms`]. It can also be the last token that was
    /// issued by then.
    pub through: u64,
    /// Only keys after this one are left.
    pub after: String,
}

/// What a request has deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erased {
    /// How many records it deleted.
    pub deleted: u64,
    /// How many records it left because they are IN_PROGRESS.
    pub kept: u64,
    /// Where the next request goes on. None if the erase is complete.
    pub next: Option<EraseFrom>,
    /// The members that have not applied all of it yet, as far as the leader knows. Empty if the
    /// erase is not complete.
    pub pending: Vec<u64>,
    /// The last log index and cluster time at which something was decided.
    pub at: At,
}

impl EraseRequest {
    /// Reads `{scope, key | prefix | all: true, in_progress?: "keep" | "delete", page_token?,
    /// not_after_ms?}`.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`].
    pub fn read(body: &[u8]) -> Result<Self, Refusal> {
        let mut fields = Fields::read(body)?;
        let what = EraseWhat::read(&mut fields)?;
        let in_progress = match fields.text("in_progress")?.as_deref() {
            None | Some("keep") => false,
            Some("delete") => true,
            Some(_) => return Err(fields.refuse("in_progress", "must be keep or delete")),
        };
        let from = fields.text("page_token")?.map(|token| {
            EraseFrom::read(&token).ok_or_else(|| {
                fields.refuse("page_token", "must be the next_page_token of a previous erase")
            })
        });
        let (from, not_after_ms) = (from.transpose()?, fields.number("not_after_ms")?);
        fields.finish()?;
        let request = Self { what, in_progress, from, not_after_ms };
        request.check()?;
        Ok(request)
    }

    /// Checks what the types do not.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on the field.
    pub fn check(&self) -> Result<(), Invalid> {
        if let EraseWhat::Keys { scope, prefix } = &self.what {
            check_scope(scope)?;
            if prefix.chars().count() > KEY_CHARS {
                let reason = format!("must have at most {KEY_CHARS} characters");
                return Err(Invalid::argument("prefix", reason));
            }
        }
        match (&self.what, &self.from) {
            (_, Some(from)) if from.after.is_empty() && from.began_ms().is_some() => Ok(()),
            (EraseWhat::Record(_), Some(_)) => {
                Err(Invalid::argument("page_token", "must not be given with a key"))
            }
            (EraseWhat::Keys { scope, .. }, Some(from)) => Name::of_record(scope, &from.after)
                .map(drop)
                .map_err(|_| Invalid::argument("page_token", "must come from a previous erase")),
            (_, None) => Ok(()),
        }
    }
}

impl EraseWhat {
    fn read(fields: &mut Fields<'_>) -> Result<Self, Refusal> {
        let scope = fields.need_text("scope")?.into_owned();
        let (key, prefix) = (fields.text("key")?, fields.text("prefix")?);
        match (key, prefix, fields.flag("all")?) {
            (Some(key), None, None) => Ok(Self::Record(Name::of_record(&scope, &key)?)),
            (None, Some(prefix), None) if prefix.is_empty() => Err(fields
                .refuse("prefix", "must not be empty: to erase the whole scope, set all to true")),
            (None, Some(prefix), None) => Ok(Self::Keys { scope, prefix: prefix.into_owned() }),
            (None, None, Some(true)) => Ok(Self::Keys { scope, prefix: String::new() }),
            (None, None, Some(false)) => Err(fields.refuse("all", "must be true")),
            (None, None, None) => {
                Err(fields.refuse("key", "is required unless prefix or all is given"))
            }
            (_, _, all) => {
                let beside = if all.is_some() { "all" } else { "prefix" };
                Err(fields.refuse(beside, "must be the only one of key, prefix and all"))
            }
        }
    }

    /// The scope of the records.
    #[must_use]
    pub fn scope(&self) -> &str {
        match self {
            Self::Record(name) => name.scope(),
            Self::Keys { scope, .. } => scope,
        }
    }
}

impl EraseFrom {
    /// For an erase that began at this cluster time. With an empty `after`, all keys are left.
    #[must_use]
    pub fn timed(began_ms: u64, after: String) -> Self {
        Self { through: TIME | began_ms, after }
    }

    /// The cluster time at which the erase began. None if [`EraseFrom::through`] is a token.
    #[must_use]
    pub fn began_ms(&self) -> Option<u64> {
        self.through.checked_sub(TIME)
    }

    /// The page token. Its content is not part of the API.
    #[must_use]
    pub fn page_token(&self) -> String {
        URL_SAFE_NO_PAD.encode(format!("{}:{}", self.through, self.after))
    }

    fn read(token: &str) -> Option<Self> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        let (through, after) = text.split_once(':')?;
        let through =
            through.parse::<u64>().ok().filter(|through| *through & !TIME <= TOKEN_MAX)?;
        Some(Self { through, after: after.to_owned() })
    }
}
