//! Builds the error that the caller of a failed call receives.

use tonic::Status;

use super::CallState;
use crate::error::{Error, Outcome};
use crate::message::ResponseMessage;
use crate::node::Node;
use crate::refusal::Refusal;

impl<A: ResponseMessage> CallState<'_, A> {
    pub(super) fn error(&self) -> Error {
        self.last_error(self.outcome()).unwrap_or_else(|| Error::Unavailable {
            message: "no node was available".into(),
            attempts: 1,
            outcome: self.outcome(),
        })
    }

    /// Converts the last failure to an error.
    fn last_error(&self, outcome: Outcome) -> Option<Error> {
        let (node, status) = self.last_failure.as_ref()?;
        // If an earlier attempt may have taken effect, that matters more than a certificate.
        if outcome == Outcome::NotDone
            && let Some(refusal) = self.refusal(node, status)
        {
            let unreachable = self.unreachable.iter().filter(|node| !self.is_refused(node));
            let others = (self.refused.len() + unreachable.count()).saturating_sub(1);
            return Some(Error::CertificateRefused { refusal, others });
        }
        let (attempts, limit) = (self.attempts.max(1), self.limit);
        let error = Error::of(status, attempts, outcome, limit, self.shared.request_ids);
        // This node's rejection says nothing about an earlier attempt on another node, which may
        // have applied the write.
        if outcome == Outcome::Unknown && error.outcome() == Outcome::NotDone {
            let (code, message) = (status.code(), error.reworded(error.to_string()));
            return Some(Error::Other { code, message, outcome });
        }
        Some(match error {
            // The certificate expired while its connection was open. Name the node, because each
            // node uses its own clock.
            Error::Unauthenticated(message) => {
                Error::Unauthenticated(message.reworded(format!("{}: {message}", node.address)))
            }
            error => error,
        })
    }

    /// Returns the certificate refusal that ended the call: that of the last node tried, or an
    /// earlier one if that node was down.
    fn refusal(&self, node: &Node, status: &Status) -> Option<Refusal> {
        let earlier = || self.refused.last().filter(|_| self.failed_on_certificates);
        Refusal::of(&node.address, status).or_else(|| earlier().map(|(_, refusal)| refusal.clone()))
    }

    pub(super) fn deadline_error(&self) -> Error {
        let outcome = self.outcome();
        let message = match (self.last_error(outcome), self.refused.last()) {
            (Some(last @ Error::CertificateRefused { .. }), _) => last.to_string().into(),
            // Mention the certificate too: it needs action, while the other failure may pass.
            (Some(last), Some((_, refusal))) => last.reworded(format!("{last}; {refusal}")),
            (Some(last), None) => last.reworded(last.to_string()),
            (None, _) => "the nodes that were tried did not respond".into(),
        };
        Error::DeadlineExceeded { limit: self.limit, message, outcome }
    }

    fn outcome(&self) -> Outcome {
        // Assume that the attempts in flight were sent.
        let pending = self.options.safety.writes() && !self.pending.is_empty();
        if self.maybe_done || pending { Outcome::Unknown } else { Outcome::NotDone }
    }
}
