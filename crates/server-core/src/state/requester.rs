//! The requester of the API call that a task serves: the audit log records the address.
//!
//! It belongs to the task and is not passed as an argument, because a call can lead to several commands,
//! which components far below the API propose.

use std::cell::Cell;
use std::net::IpAddr;

use certus_pki::SpiffeId;

/// The identity and address of a caller.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The identity in its certificate; `None` if it sent none.
    pub node: Option<SpiffeId>,
    /// The remote address of its connection.
    pub address: IpAddr,
}

tokio::task_local! {
    static REQUESTER: Option<Requester>;
    static HAS_REFUSAL: Cell<bool>;
}

/// Serves `call`. Also returns whether the log refused one of its commands, and so has an audit record of the
/// refusal.
pub async fn watch_refusals<F: Future>(call: F) -> (F::Output, bool) {
    HAS_REFUSAL.scope(Cell::new(false), async { (call.await, HAS_REFUSAL.with(Cell::get)) }).await
}

/// Notes that the log refused a command of the call that this task serves.
pub(crate) fn note_refusal() {
    let _ = HAS_REFUSAL.try_with(|has_refusal| has_refusal.set(true));
}

/// Serves `call` for `requester`.
pub async fn serve<F: Future>(requester: Option<Requester>, call: F) -> F::Output {
    REQUESTER.scope(requester, call).await
}

/// Returns the address from which `by` requests a command; `by` is `None` for a node that joins with a token.
/// Returns `None` if the manager requests the command itself, even if a call was the reason.
pub fn address_of(by: Option<&SpiffeId>) -> Option<IpAddr> {
    let address = |requester: &Option<Requester>| {
        let requester = requester.as_ref()?;
        (by.is_none() || by == requester.node.as_ref()).then_some(requester.address)
    };
    REQUESTER.try_with(address).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_commands_of_the_caller_have_its_address() {
        let node = |name: &str| name.parse::<SpiffeId>().unwrap();
        let (ann, manager) = (node("spiffe://prod/client/ann"), node("spiffe://prod/manager/m1"));
        let address = IpAddr::from([10, 0, 0, 7]);
        assert_eq!(address_of(Some(&ann)), None, "no call");
        let requester = Requester { node: Some(ann.clone()), address };
        let found = serve(Some(requester), async { (address_of(Some(&ann)), address_of(Some(&manager))) });
        assert_eq!(found.await, (Some(address), None));
        let joining = Requester { node: None, address };
        assert_eq!(serve(Some(joining), async { address_of(None) }).await, Some(address));
    }
}
