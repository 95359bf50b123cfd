//! Listings of expired leases, on a node that cannot select them.

use tenure_api::extension::Extension;
use tenure_api::frame::{Ask, Records, Reply};

use crate::node::AT;
use crate::withdrawals::start;

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_select_expired_leases_is_asked_for_all() {
    let (mut node, client) = start();
    let page = Records { state: None, older_than_ms: 0, page_size: 10, after: None };
    let older_node = async {
        let (request, line) = node.request().await;
        line.reply(&request, Err(Extension::IfExpired.check(&Ask::Grants).unwrap_err()));
        let (again, line) = node.request().await;
        assert_eq!(again.ask, request.ask);
        line.reply(&again, Ok(Reply::Records { records: Vec::new(), next: None, at: AT }));
    };
    let (listed, ()) = tokio::join!(client.records_with(page, true), older_node);
    assert_eq!(listed.unwrap(), (Vec::new(), None, AT));
}
