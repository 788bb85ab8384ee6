//! The request id of a failed call. Like the [reason](crate::reason), it is part of the message.

use tonic::Status;
use twinkeep_proto::metadata::REQUEST_ID;

use crate::error::Error;

const LABEL: &str = " (request ";

impl Error {
    /// Returns the id that the failed call has in the audit log. `None` without
    /// [`Builder::request_ids`](crate::Builder::request_ids), or if no node responded.
    #[must_use]
    pub fn request_id(&self) -> Option<&str> {
        Some(self.message()?.rsplit_once(LABEL)?.1.split_once(')')?.0).filter(|id| is_id(id))
    }
}

/// Returns the text that follows an error's message, if the status has a request id.
pub(crate) fn suffix(status: &Status) -> Option<String> {
    let id = status.metadata().get(REQUEST_ID)?.to_str().ok().filter(|id| is_id(id))?;
    Some(format!("{LABEL}{id})"))
}

fn is_id(text: &str) -> bool {
    text.strip_prefix("req-")
        .is_some_and(|hex| hex.len() == 32 && hex.bytes().all(|digit| digit.is_ascii_hexdigit()))
}
