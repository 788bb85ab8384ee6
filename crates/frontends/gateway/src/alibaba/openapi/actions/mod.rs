//! One function for each action. It reads the parameters, calls RPCs and returns the response
//! without `RequestId`.

mod access_points;
mod aliases;
mod crypto;
mod import;
mod instances;
mod key_metadata;
mod keys;
mod policies;
mod rotation;
mod secrets;
pub(super) mod table;
mod tags;

use super::error::{Code, Error, Reply};
use super::listing::{Filters, Page, Property, Selection};
use super::paging::fill;
use super::params::{Params, invalid, missing};
use super::session::Session;
use super::values;
