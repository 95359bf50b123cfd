//! Finishes a change of the voters that was left half done.
//!
//! A joint change, which older builds make even for one voter, has two log entries. The request that
//! proposes both may end in between: its caller hangs up, its deadline passes, or its leader dies. The
//! cluster then needs majorities of both the old and the new voters, though its status shows only one list.

use std::collections::BTreeSet;

use openraft::ChangeMembers;
use tokio::time::sleep;

use crate::membership::changes::Members;

pub(crate) async fn run(members: Members) {
    let mut before = None;
    loop {
        sleep(members.election_timeout).await;
        let applied = members.state.membership();
        let is_joint = applied.membership().get_joint_config().len() > 1;
        let joint = applied.log_id().filter(|_| is_joint && members.leads());
        // A request that is still there proposes its second entry at once.
        if joint.is_some() && joint == before {
            let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
            match members.raft.change_membership(nothing, false).await {
                Ok(_) => tracing::info!("finished an interrupted membership change"),
                Err(error) => tracing::debug!(%error, "a membership change is still incomplete"),
            }
        }
        before = joint;
    }
}
