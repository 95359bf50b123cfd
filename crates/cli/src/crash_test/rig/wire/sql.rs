//! Tells what an SQL statement does, and names it by its verb and table.

use super::tokens::{self, Dialect, Token};
use super::{FindKey, Kind, Statement, functions, hash, is_among, short};

const READS: &str = "close deallocate declare desc describe discard explain fetch listen lock move \
    prepare release reset savepoint select set show table unlisten unlock use values";
/// The verbs that make a `WITH` a write.
const CHANGES: &str = "delete insert merge update";
/// The verbs that a table or a procedure follows.
const WITH_TABLE: &str =
    "alter call copy create delete drop insert lock merge replace truncate update upsert";
/// The words between such a verb and its table.
const MODIFIERS: &str = "delayed exists from high_priority if ignore into low_priority not only \
    quick table tables temp temporary";

/// The statements of a query, which semicolons separate.
pub(super) fn statements<'a>(
    mut text: &'a [u8],
    dialect: Dialect,
    find_key: FindKey<'a>,
) -> impl Iterator<Item = Statement> + 'a {
    std::iter::from_fn(move || {
        while !text.is_empty() {
            let before = text;
            let all = std::iter::from_fn(|| tokens::next(&mut text, dialect));
            let tokens: Vec<_> = all.take_while(|token| *token != Token::Symbol(b';')).collect();
            if let Some(statement) = statement(&tokens) {
                let key = find_key(before.get(..before.len() - text.len())?);
                return Some(Statement { key, shape: shape(&tokens), ..statement });
            }
        }
        None
    })
}

/// Only the words count, so that the length of a list of values does not.
fn shape(tokens: &[Token<'_>]) -> u64 {
    let words = tokens.iter().filter_map(|token| match token {
        Token::Word(word) if is_among("false null true", word) => None,
        Token::Word(word) | Token::Quoted(word) => Some(word),
        Token::Literal(_) | Token::Symbol(_) => None,
    });
    hash(words.collect::<Vec<_>>())
}

pub(super) fn is(token: Option<&Token<'_>>, words: &str) -> bool {
    matches!(token, Some(Token::Word(word)) if is_among(words, word))
}

fn statement(tokens: &[Token<'_>]) -> Option<Statement> {
    let mut at = tokens.iter().position(|token| matches!(token, Token::Word(_)))?;
    if is(tokens.get(at), "with") {
        // A statement follows a parenthesis, unlike the UPDATE of FOR UPDATE.
        let is_change = |pair: &[Token<'_>]| {
            matches!(pair.first(), Some(Token::Symbol(b'(' | b')'))) && is(pair.last(), CHANGES)
        };
        let Some(before) = tokens.windows(2).position(is_change) else {
            return Some(query(Statement::new(Kind::Read, b"select", &source(tokens)), tokens));
        };
        at = before + 1;
    }
    let [Token::Word(verb), rest @ ..] = tokens.get(at..)? else { return None };
    let verb = verb.to_ascii_lowercase();
    let table = match verb.as_slice() {
        b"select" => source(rest),
        verb if is_among(WITH_TABLE, verb) => {
            let modifiers = rest.iter().take_while(|token| is(Some(token), MODIFIERS)).count();
            name(rest.get(modifiers..)?)
        }
        _ => Vec::new(),
    };
    let statement = Statement::new(kind(&verb, rest), &verb, &table);
    Some(match verb.as_slice() {
        b"select" | b"values" => query(statement, tokens),
        b"lock" => Statement { is_locking: true, ..statement },
        _ => statement,
    })
}

/// Adds what a query does besides reading.
fn query(statement: Statement, tokens: &[Token<'_>]) -> Statement {
    let is_clause = |pair: &[Token<'_>]| {
        is(pair.first(), "for") && is(pair.last(), "key no share update")
            || is(pair.first(), "lock") && is(pair.last(), "in")
    };
    let is_locking =
        tokens.windows(2).any(is_clause) || functions::calls(tokens).any(|call| call.locks());
    let unknown = functions::calls(tokens).find(|call| !call.is_built_in());
    Statement { is_locking, function: unknown.map(|call| short(&call.name)), ..statement }
}

fn kind(verb: &[u8], rest: &[Token<'_>]) -> Kind {
    match verb {
        b"begin" => Kind::Begin,
        b"start" if is(rest.first(), "transaction") => Kind::Begin,
        b"commit" | b"end" => Kind::Commit,
        b"rollback" if rest.iter().any(|token| is(Some(token), "to")) => Kind::Read,
        b"rollback" | b"abort" => Kind::Rollback,
        b"set" => autocommit(rest).map_or(Kind::Read, Kind::Autocommit),
        _ if is_among(READS, verb) => Kind::Read,
        _ => Kind::Write,
    }
}

/// The value that a `SET` gives to `autocommit`.
fn autocommit(tokens: &[Token<'_>]) -> Option<bool> {
    let mut after = tokens.iter().skip_while(|token| !is(Some(token), "autocommit")).skip(1);
    after.find_map(|token| match token {
        Token::Word(value) | Token::Literal(value) => Some(!is_among("0 false off 'off'", value)),
        Token::Quoted(_) | Token::Symbol(_) => None,
    })
}

/// The table after the outermost `FROM`, or else the function that a `SELECT` begins with.
fn source(tokens: &[Token<'_>]) -> Vec<u8> {
    let (mut depth, mut tables) = (0, Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        match token {
            Token::Symbol(b'(') => depth += 1,
            Token::Symbol(b')') => depth -= 1,
            _ if is(Some(token), "from") => {
                tables.push((depth, name(tokens.get(at + 1..).unwrap_or_default())));
            }
            _ => {}
        }
    }
    tables.retain(|(_, table)| !table.is_empty());
    match (tables.into_iter().min_by_key(|(depth, _)| *depth), tokens) {
        (Some((_, table)), _) => table,
        (None, [_, Token::Symbol(b'('), ..]) => name(tokens),
        (None, _) => Vec::new(),
    }
}

/// The name that the tokens begin with, without its schema.
fn name(mut tokens: &[Token<'_>]) -> Vec<u8> {
    for _schema in 0..2 {
        if let [_, Token::Symbol(b'.'), rest @ ..] = tokens {
            tokens = rest;
        }
    }
    match tokens.first() {
        Some(Token::Word(word)) => word.to_ascii_lowercase(),
        Some(Token::Quoted(name)) => name.to_vec(),
        _ => Vec::new(),
    }
}
