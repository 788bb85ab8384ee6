//! The KV version 2 engine.

use super::call::{Refused, Route};

pub(super) const ROUTES: &[Route] = &[];
pub(super) const REFUSED: &[Refused] = &[];
