//! The leader writes the regions of the members into the log.

use tenure_state_machine::placement::PlacementChange;
use tokio::time::{Instant, sleep};

use crate::membership::changes::Members;
use crate::request::undecided::Undecided;

pub(crate) async fn run(members: Members) {
    loop {
        sleep(members.election_timeout / 2).await;
        if members.dialler.time.present().is_some()
            && let Err(why) = publish(&members).await
        {
            tracing::debug!(?why, "the regions are not in the log yet");
        }
    }
}

async fn publish(members: &Members) -> Result<(), Undecided> {
    let (status, placement) = (members.status(), members.state.placement());
    let deadline = Instant::now() + members.silent;
    for id in status.members.iter().map(|member| member.id) {
        if let Some(site) = members.dialler.identity.sites.of(id)
            // The last handshake of a silent member may be older than what the log has.
            && (id == status.id || members.is_responsive(id))
            && site.region.as_ref() != placement.regions.get(&id)
        {
            members.place(PlacementChange::Member { id, region: site.region }, deadline).await?;
        }
    }
    Ok(())
}
