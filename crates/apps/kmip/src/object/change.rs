//! The operations that change an object's state or attributes. None changes its material.

use super::Object;
use crate::attribute::{
    ACTIVATION_DATE, Attribute, COMPROMISE_DATE, COMPROMISE_OCCURRENCE_DATE, DEACTIVATION_DATE,
    INITIAL_DATE, LAST_CHANGE_DATE, REVOCATION_REASON, Rule, STATE,
};
use crate::spec::{Operation, Reason, State, Tag};
use crate::ttlv::{Fields, Item};
use crate::{Result, require};

/// Leaves room in a secret of 64 KiB, so that a full object can still be revoked.
const OBJECT_BYTES_MAX: usize = 60 << 10;
const REVOCATION_REASON_BYTES_MAX: usize = 2 << 10;
const ATTRIBUTES_MAX: usize = 128;
/// Each name costs a write to the cluster.
const NAMES_MAX: usize = 8;
/// The Revocation Reason Codes Key Compromise and CA Compromise.
const COMPROMISES: [u32; 2] = [2, 3];

impl Object {
    /// Returns the changed object, and the attribute that the response repeats. Repeating Activate
    /// or Revoke changes nothing, so a client can retry them.
    pub fn changed(
        &self,
        operation: Operation,
        payload: Fields<'_>,
        now_unix: i64,
    ) -> Result<(Self, Option<Item>)> {
        let (mut new, mut repeated) = (self.clone(), None);
        match operation {
            Operation::Activate | Operation::Revoke if self.is_template() => {
                return Err(Reason::IllegalOperation.error("a template has no state"));
            }
            Operation::Activate => new.activate(now_unix)?,
            Operation::Revoke => new.revoke(payload, now_unix)?,
            Operation::AddAttribute => repeated = Some(new.add_attribute(payload)?),
            Operation::ModifyAttribute => repeated = Some(new.modify_attribute(payload)?),
            Operation::DeleteAttribute => repeated = Some(new.delete_attribute(payload)?),
            _ => return Err(Reason::IllegalOperation.error("the operation changes no object")),
        }
        if new != *self {
            new.set(LAST_CHANGE_DATE, now_unix);
        }
        Ok((new, repeated))
    }

    fn activate(&mut self, now_unix: i64) -> Result<()> {
        let state = self.state();
        require!(
            state <= State::Active,
            PermissionDenied,
            "a {state:?} object cannot be activated"
        );
        self.advance(State::Active, ACTIVATION_DATE, now_unix);
        Ok(())
    }

    fn revoke(&mut self, payload: Fields<'_>, now_unix: i64) -> Result<()> {
        let reason: Fields<'_> = payload.one(Tag::RevocationReason)?;
        require!(
            Tag::RevocationReason.is(reason).encoded_len() <= REVOCATION_REASON_BYTES_MAX,
            InvalidField,
            "RevocationReason is over {REVOCATION_REASON_BYTES_MAX} bytes"
        );
        let (state, date) = match COMPROMISES.contains(&reason.one(Tag::RevocationReasonCode)?) {
            true => (State::Compromised, COMPROMISE_DATE),
            false => (State::Deactivated, DEACTIVATION_DATE),
        };
        if self.advance(state, date, now_unix) {
            self.set(REVOCATION_REASON, reason);
            if state == State::Compromised {
                let occurred = payload.optional::<i64>(Tag::CompromiseOccurrenceDate)?;
                let occurred = occurred.or(self.value(INITIAL_DATE)).unwrap_or(now_unix);
                self.set(COMPROMISE_OCCURRENCE_DATE, occurred);
            }
        }
        Ok(())
    }

    /// Moves to a state and records its date, unless the object has reached that state before.
    fn advance(&mut self, state: State, date: &str, now_unix: i64) -> bool {
        let is_new = self.state() < state;
        if is_new {
            self.set(STATE, state);
            self.set(date, now_unix);
        }
        is_new
    }

    fn add_attribute(&mut self, payload: Fields<'_>) -> Result<Item> {
        let attribute = Attribute::parse(payload.one(Tag::Attribute)?)?;
        self.check_changeable(&attribute)?;
        let added = self.add(attribute)?;
        self.check_limits()?;
        Ok(added)
    }

    fn modify_attribute(&mut self, payload: Fields<'_>) -> Result<Item> {
        let attribute = Attribute::parse(payload.one(Tag::Attribute)?)?;
        self.check_changeable(&attribute)?;
        let position = self.position(&attribute.name, attribute.index)?;
        self.attributes[position] = attribute;
        self.check_limits()?;
        Ok(self.attributes[position].item())
    }

    fn delete_attribute(&mut self, payload: Fields<'_>) -> Result<Item> {
        let index = payload.optional(Tag::AttributeIndex)?.unwrap_or(0);
        let position = self.position(payload.one(Tag::AttributeName)?, index)?;
        self.check_changeable(&self.attributes[position])?;
        Ok(self.attributes.remove(position).item())
    }

    pub(super) fn add(&mut self, mut attribute: Attribute) -> Result<Item> {
        let name = &attribute.name;
        let last =
            self.attributes.iter().filter(|own| own.name == *name).map(|own| own.index).max();
        let is_allowed = attribute.rule()? == Rule::Multiple || last.is_none();
        require!(is_allowed, IllegalOperation, "an object has only one {name}");
        attribute.index = last.map_or(0, |last| last.saturating_add(1));
        let added = attribute.item();
        self.attributes.push(attribute);
        Ok(added)
    }

    fn position(&self, name: &str, index: i32) -> Result<usize> {
        let found = self.attributes.iter().position(|own| own.name == name && own.index == index);
        found.ok_or_else(|| {
            Reason::ItemNotFound
                .error(format!("the object has no attribute {name:?} with index {index}"))
        })
    }

    fn check_changeable(&self, attribute: &Attribute) -> Result<()> {
        let (name, state) = (attribute.name.as_str(), self.state());
        let is_fixed = attribute.rule()? == Rule::Fixed;
        require!(!is_fixed, PermissionDenied, "only Create and Register set {name}");
        let has_passed = (name == ACTIVATION_DATE && state >= State::Active)
            || (name == DEACTIVATION_DATE && state >= State::Deactivated);
        require!(!has_passed, PermissionDenied, "{name} cannot change in the state {state:?}");
        Ok(())
    }

    pub(super) fn check_limits(&self) -> Result<()> {
        for (count, max, unit) in [
            (self.names().len(), NAMES_MAX, "names"),
            (self.attributes.len(), ATTRIBUTES_MAX, "attributes"),
            (self.encode().len(), OBJECT_BYTES_MAX, "bytes"),
        ] {
            require!(count <= max, InvalidField, "an object has at most {max} {unit}");
        }
        Ok(())
    }
}
