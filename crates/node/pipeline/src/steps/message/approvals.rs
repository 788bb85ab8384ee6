//! Messages of `ApprovalService`.

use twinkeep_core::approvals::{ApprovalId, Request, Rule};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;

use super::{AuditFields, request, response};
use crate::parse::field;

impl AuditFields {
    /// Adds the request that gates a call, and who has approved it.
    pub(crate) fn approval_request(&mut self, request: &Request) {
        self.detail("approval", request.id);
        request.signers.iter().for_each(|signer| self.detail("approved-by", &signer.caller));
    }

    /// Shows the record in the trail of the instance that a request changes.
    pub fn approval_trail(&mut self, request: &Request) {
        if request.scope != InstanceId::CLUSTER {
            self.add_trail(request.scope);
        }
    }
}

request!(PutApprovalRuleRequest, |m, a| {
    a.instance_or_name(&m.instance_id);
    a.detail("required", m.required);
    a.detail("lifetime-s", m.lifetime_s);
    for approver in m.approvers.iter().take(Rule::APPROVERS_MAX) {
        a.parsed::<CallerName>("approver", &approver.caller);
        if approver.public_key.len() == 32 {
            a.detail("public-key", hex::encode(&approver.public_key));
        }
    }
});
response!(PutApprovalRuleResponse);
request!(DeleteApprovalRuleRequest, |m, a| a.instance_or_name(&m.instance_id));
response!(DeleteApprovalRuleResponse);
request!(ListApprovalRulesRequest, |_m, _a| ());
response!(ListApprovalRulesResponse);
request!(ListApprovalsRequest, |m, a| a.parsed::<ApprovalId>("approval", &m.approval_id));
response!(ListApprovalsResponse);
request!(ApproveChangeRequest, |m, a| {
    a.parsed::<ApprovalId>("approval", &m.approval_id);
    a.parsed::<CallerName>("approver", &m.approver);
});
response!(ApproveChangeResponse);
request!(RejectChangeRequest, |m, a| a.parsed::<ApprovalId>("approval", &m.approval_id));
response!(RejectChangeResponse);
request!(SetApprovalReasonRequest, |m, a| {
    a.parsed::<ApprovalId>("approval", &m.approval_id);
    field::reason(&m.reason).iter().for_each(|reason| a.detail("reason", reason));
});
response!(SetApprovalReasonResponse);
