//! Errors of end-to-end sessions.

use std::io;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{AgentId, ErrorCode, defaults, error_code};
use certus_tls::explain_read_error;

/// A failed session.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum E2eError {
    /// As the initiator: the peer could not prove that it is the expected agent.
    #[error("the peer does not have the key of {expected}")]
    WrongPeer {
        /// The expected agent.
        expected: AgentId,
        /// The id that the peer claims, unproven, if it sent one.
        claims: Option<AgentId>,
    },
    /// As the initiator: the expected agent refused this one. The refusal is authenticated.
    #[error("the agent {} does not accept this agent", .peer.short())]
    RefusedUs {
        /// The agent that refused.
        peer: AgentId,
        /// The refused agent.
        us: AgentId,
        /// The code of the reason.
        code: ErrorCode,
    },
    /// As the responder: the caller is not accepted.
    #[error("the agent {peer} was refused: {}", .why.message)]
    Refused {
        /// The caller. It has not yet proved that it has the key now.
        peer: AgentId,
        /// The reason.
        why: Diagnostic,
    },
    /// The expected agent replied, but the two sides bind the session to different connections.
    #[error("the two sides bind the session to different connections")]
    Differs {
        /// The binding of this side.
        here: String,
        /// The binding that the peer reports.
        there: String,
    },
    /// As the responder: the first message cannot be decrypted.
    #[error("the first message is not for this agent, or the two sides bind the session differently")]
    NotForUs {
        /// The id of this agent.
        us: AgentId,
        /// The binding of this side.
        here: String,
    },
    /// The message does not have the form of this protocol.
    #[error("the peer does not use this end-to-end protocol")]
    Malformed {
        /// The expected messages.
        expected: String,
        /// The received message.
        came: String,
    },
    /// The peer uses another protocol.
    #[error("the peer uses another protocol instead of an end-to-end session")]
    OtherProtocol {
        /// The protocol that it seems to be.
        came: &'static str,
    },
    /// A message cannot be decrypted.
    #[error("a message was changed on the way, or is not from the peer")]
    Changed,
    /// The stream ended without the end of the session.
    #[error("the session was truncated: the stream ended before the peer ended the session")]
    CutOff,
    /// The expected id is one of the few invalid public keys.
    #[error("the id {id} is not a valid key")]
    NotAKey {
        /// The id.
        id: AgentId,
    },
    /// The underlying stream failed.
    #[error("the connection ended during the end-to-end handshake")]
    Io {
        /// The error of the stream.
        #[source]
        error: io::Error,
    },
    /// The handshake took too long.
    #[error("the end-to-end handshake did not complete within {} s", defaults::HANDSHAKE_TIMEOUT.secs())]
    Timeout,
    /// An unexpected error in a library.
    #[error("the end-to-end session failed here: {words}")]
    Library {
        /// The error.
        words: String,
    },
}

impl E2eError {
    /// Returns the session's error inside an I/O error of an [`E2eStream`](super::E2eStream).
    pub fn inside(error: &io::Error) -> Option<&E2eError> {
        error.get_ref()?.downcast_ref()
    }

    pub(super) fn library(error: snow::Error) -> E2eError {
        E2eError::Library { words: error.to_string() }
    }

    pub(super) fn io(error: io::Error) -> E2eError {
        E2eError::Io { error }
    }

    pub(super) fn into_io(self) -> io::Error {
        let kind = match self {
            E2eError::CutOff => io::ErrorKind::UnexpectedEof,
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, self)
    }
}

impl Explain for E2eError {
    fn explain(&self) -> Diagnostic {
        let failed = || Diagnostic::new(error_code::E2E_FAILED, self.to_string());
        match self {
            E2eError::WrongPeer { expected, claims } => {
                let diagnostic =
                    Diagnostic::new(error_code::E2E_WRONG_PEER, self.to_string()).fact("expected", expected);
                let diagnostic = match claims {
                    Some(claims) => diagnostic.fact("it says it is", claims),
                    None => diagnostic.fact("came", "a reply that this key did not make"),
                };
                diagnostic.hint("check the address; an agent prints its id at its start")
            }
            E2eError::RefusedUs { peer, us, code } => Diagnostic::new(
                error_code::E2E_REFUSED,
                self.to_string(),
            )
            .fact("refused by", peer)
            .fact("this agent", us)
            .fact("its reason", code)
            .hint("add this agent's id to `allow` of the peer's listener; see the peer's log for the reason"),
            E2eError::Refused { peer, why } => why.clone().fact("agent", peer),
            E2eError::Differs { here, there } => {
                failed().fact("here", here).fact("there", there).hint(if here == there {
                    "TLS is terminated between the two sides: if that is your own proxy, configure it on both sides"
                } else {
                    "configure the same transport on both sides, and a proxy that terminates TLS on both or neither"
                })
            }
            E2eError::NotForUs { us, here } => failed()
                .fact("this agent", us)
                .fact("here", here)
                .hint("see the caller's log: the id it expects, or its binding of the session"),
            E2eError::Malformed { expected, came } => failed()
                .compared(expected, came)
                .hint("check the port in the address, and that both sides use `e2e`"),
            E2eError::OtherProtocol { came } => {
                Diagnostic::new(error_code::TRANSPORT_DIFFERS, self.to_string())
                    .compared("an end-to-end session", came)
                    .hint("compare `transport` and `plaintext` of both sides")
            }
            E2eError::Io { error } => match explain_read_error(error) {
                Some(refused) => refused.explain(),
                None => failed()
                    .fact("the system says", error)
                    .hint("see the peer's log, and check that both sides use `e2e`"),
            },
            E2eError::Timeout => Diagnostic::new(error_code::HANDSHAKE_TIMEOUT, self.to_string())
                .hint("check that both sides use `e2e`: without it, each may wait for the other"),
            E2eError::NotAKey { .. } => failed().hint("copy the id that the agent prints at its start"),
            E2eError::Changed | E2eError::CutOff | E2eError::Library { .. } => failed(),
        }
    }
}

certus_pki::into_diagnostic!(E2eError);
