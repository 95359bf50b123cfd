//! The route that answers the duplicates among some acquires, and does nothing for the others.

use axum::body::Body;
use axum::extract::State;
use axum::response::Response as AxumResponse;
use tenure_api::Response;
use tenure_state_machine::Command;

use super::{EncodedResponse, Shared, answer, invalid, read_batch};
use crate::request::budget::Priority;
use crate::request::origin::Origin;
use crate::request::weight;

pub(super) async fn find(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let parsed = read_batch(&app, origin, body, Priority::Other).await?;
        let (mut acquires, mut results) = (Vec::new(), Vec::new());
        for (place, command) in parsed.into_iter().enumerate() {
            results.push(match command {
                Ok(acquire @ Command::Acquire(_)) => {
                    acquires.push(acquire);
                    None
                }
                Ok(_) => {
                    Some(Err(invalid(Some(&format!("commands.{place}")), "must be an acquire")))
                }
                Err(refusal) => Some(Err(refusal)),
            });
        }
        let (known, reservations) = app.router.replays(&acquires, origin).await?;
        let weight = known.iter().flatten().flatten().map(|it| weight::answer(&it.answer)).sum();
        for (result, known) in results.iter_mut().filter(|result| result.is_none()).zip(known) {
            *result = known;
        }
        let encode = move || Response::sparse_batch(results.iter().map(Option::as_ref), &[]);
        Ok(EncodedResponse { reservations, ..app.router.encode(weight, encode).await?.into() })
    };
    answer(answered.await)
}
