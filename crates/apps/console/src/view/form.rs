//! Forms. A page describes one form for both GET and POST, so an error comes back beside its field
//! with what was typed.

use askama::Template;
use futures::future::BoxFuture;
use http::StatusCode;
use twinkeep_client::v1::{self, ErrorReason};

use super::{Action, Block, Card, Page, sentence, tag_texts, url};
use crate::input::Input;
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Text,
    Number,
    Date,
    DateTime,
    Password,
    Area,
    /// Never sent back: after an error, the script keeps the chosen file.
    File,
    Select,
    Radios,
    Checks,
    Check,
    Hidden,
    Heading,
    /// Stands for a list without choices: the hint says why, and the one choice is a link.
    Unavailable,
}

pub(crate) struct Choice {
    value: String,
    label: String,
    /// The values of other fields with which it is offered, as a query.
    when: String,
}

impl Choice {
    pub(crate) fn new(value: impl ToString, label: impl Into<String>) -> Self {
        Self { value: value.to_string(), label: label.into(), when: String::new() }
    }

    pub(crate) fn same(value: impl AsRef<str>) -> Self {
        Self::new(value.as_ref(), value.as_ref())
    }

    pub(crate) fn when(self, values: &[(&str, &str)]) -> Self {
        Self { when: url("", values), ..self }
    }
}

#[derive(Template, Default)]
#[template(path = "field.html")]
pub(crate) struct Field {
    kind: Kind,
    name: &'static str,
    label: String,
    hint: String,
    values: Vec<String>,
    /// What it was when the form was opened; sent as `NAME_before`.
    before: Option<String>,
    choices: Vec<Choice>,
    is_required: bool,
    when: Option<(&'static str, String)>,
    /// Request fields besides `name`, and reasons, whose errors belong here.
    aliases: &'static [&'static str],
    reasons: &'static [ErrorReason],
    error: Option<String>,
}

impl Field {
    pub(crate) fn new(kind: Kind, name: &'static str, label: impl Into<String>) -> Self {
        Self { kind, name, label: label.into(), ..Self::default() }
    }

    pub(crate) fn text(name: &'static str, label: &str) -> Self {
        Self::new(Kind::Text, name, label)
    }

    pub(crate) fn heading(label: &str) -> Self {
        Self::new(Kind::Heading, "-", label)
    }

    pub(crate) fn select(
        name: &'static str,
        label: &str,
        choices: impl IntoIterator<Item = Choice>,
    ) -> Self {
        Self::new(Kind::Select, name, label).choices(choices)
    }

    /// The first is selected.
    pub(crate) fn radios(name: &'static str, label: &str, choices: &[(&str, &str)]) -> Self {
        let all = choices.iter().map(|(value, label)| Choice::new(value, *label));
        Self::new(Kind::Radios, name, label)
            .choices(all)
            .values(choices.first().map(|first| first.0.to_owned()))
    }

    pub(crate) fn check(name: &'static str, label: &str, is_on: bool) -> Self {
        Self::new(Kind::Check, name, label).value(if is_on { "on" } else { "" })
    }

    pub(crate) fn tags(tags: &[v1::Tag]) -> Self {
        let field = Self::new(Kind::Area, "tags", t!("tags")).hint(t!("form-tags-hint"));
        field.value(tag_texts(tags).join("\n")).tracked()
    }

    pub(crate) fn choices(self, choices: impl IntoIterator<Item = Choice>) -> Self {
        Self { choices: choices.into_iter().collect(), ..self }
    }

    pub(crate) fn value(self, value: impl ToString) -> Self {
        self.values([value.to_string()])
    }

    pub(crate) fn values(self, values: impl IntoIterator<Item = String>) -> Self {
        Self { values: values.into_iter().collect(), ..self }
    }

    /// Leaves the field empty for 0.
    pub(crate) fn nonzero(self, value: u32) -> Self {
        self.values((value > 0).then(|| value.to_string()))
    }

    /// Remembers the current value, so that only the user's edits are saved.
    pub(crate) fn tracked(self) -> Self {
        Self { before: Some(self.values.join("\n")), ..self }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub(crate) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Shows the field only while another has this value.
    pub(crate) fn when(self, other: &'static str, value: impl ToString) -> Self {
        Self { when: Some((other, value.to_string())), ..self }
    }

    pub(crate) fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    pub(crate) fn reasons(self, reasons: &'static [ErrorReason]) -> Self {
        Self { reasons, ..self }
    }

    fn first(&self) -> &str {
        self.values.first().map_or("", String::as_str)
    }

    fn is_chosen(&self, choice: &Choice) -> bool {
        self.values.contains(&choice.value)
    }

    fn condition(&self) -> String {
        self.when.as_ref().map(|(other, value)| url("", &[(other, value)])).unwrap_or_default()
    }

    const fn input_type(&self) -> &'static str {
        match self.kind {
            Kind::Date => "date",
            Kind::DateTime => "datetime-local",
            Kind::Password => "password",
            Kind::Radios => "radio",
            Kind::Checks => "checkbox",
            _ => "text",
        }
    }

    fn is_shown(&self, input: &Input) -> bool {
        self.kind != Kind::Hidden
            && self.when.as_ref().is_none_or(|(other, value)| input.raw(other) == value)
    }

    fn has_name(&self, name: &str) -> bool {
        name == self.name || self.aliases.contains(&name)
    }

    fn refill(&mut self, input: &Input) {
        if self.before.is_some() {
            self.before = Some(input.raw(&format!("{}_before", self.name)).to_owned());
        }
        if !matches!(self.kind, Kind::Password | Kind::File) {
            self.values = input.all(self.name);
        }
    }
}

#[derive(Template, Default)]
#[template(path = "form.html")]
pub(crate) struct Form {
    button: String,
    title: String,
    summary: String,
    parent: Action,
    fields: Vec<Field>,
    /// What the user must type first.
    confirmation: Option<String>,
    /// Absent in a filter, which uses GET.
    csrf: Option<String>,
    error: Option<Block>,
    /// The page that receives it, if it is also shown on other pages.
    target: Option<&'static str>,
}

impl Form {
    pub(crate) fn new(title: &str, summary: impl Into<String>, parent: &Action) -> Self {
        Self {
            button: title.to_owned(),
            title: title.to_owned(),
            summary: summary.into(),
            parent: parent.clone(),
            ..Self::default()
        }
    }

    /// Gives the page a title other than the button's label.
    pub(crate) fn titled(self, title: &str) -> Self {
        Self { title: title.to_owned(), ..self }
    }

    /// Lets any page show the form, which `target` then handles.
    pub(crate) fn posted_to(self, request: &Request<'_>, target: &'static str) -> Self {
        Self { target: Some(target), csrf: Some(request.csrf.to_owned()), ..self }
    }

    /// Returns a search bar with the query's values.
    pub(crate) fn filter(request: &Request<'_>, fields: impl IntoIterator<Item = Field>) -> Self {
        let mut form = Self::new(t!("search"), "", &Action::default()).with(fields);
        for field in &mut form.fields {
            if field.values.is_empty() {
                field.refill(&request.query);
            }
            // A list must not show one choice above the results of another.
            if !field.first().is_empty() && !field.choices.iter().any(|one| field.is_chosen(one)) {
                field.choices.push(Choice::same(field.first()));
            }
        }
        form
    }

    /// Returns a search bar above its results, or with its error.
    pub(crate) fn above(mut self, request: &Request<'_>, results: Result<Vec<Block>>) -> Card {
        let mut blocks =
            results.inspect_err(|problem| self.show(problem, &request.query)).unwrap_or_default();
        blocks.insert(0, self.into());
        Card::new("", blocks)
    }

    pub(crate) fn with(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        self.fields.extend(fields);
        self
    }

    /// Marks the action as destructive.
    pub(crate) fn confirm(self, name: &str) -> Self {
        let field = Field::text("confirm", t!("form-confirm"))
            .hint(t!("form-confirm-hint", name = name))
            .required();
        Self { confirmation: Some(name.to_owned()), ..self.with([field]) }
    }

    /// Shows the form, or on a valid POST runs `action`. The cards of a page that `action` returns
    /// appear below the form.
    pub(crate) fn run<'a>(
        self,
        request: &'a Request<'a>,
        action: impl Future<Output = Result<Reply>> + Send + 'a,
    ) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(self.respond(request, Box::pin(action)))
    }

    async fn respond(
        mut self,
        request: &Request<'_>,
        action: BoxFuture<'_, Result<Reply>>,
    ) -> Result<Reply> {
        let mut page =
            Page { parent: Some(self.parent.clone()), ..Page::new(&self.title, &self.summary) };
        self.csrf = Some(request.csrf.to_owned());
        if request.is_post {
            request.form.check_repeats(|name| {
                self.fields.iter().any(|field| field.kind == Kind::Checks && field.name == name)
            })?;
            page.status = StatusCode::UNPROCESSABLE_ENTITY;
            if self.accepts(&request.form) {
                match action.await {
                    // A page with its own title replaces the form.
                    Ok(Reply::Page(result)) if result.title.is_empty() => {
                        (page.status, page.cards) = (StatusCode::OK, result.cards)
                    }
                    Ok(reply) => return Ok(reply),
                    Err(problem) => {
                        page.status = problem.status;
                        self.show(&request.located(problem), &request.form);
                    }
                }
            }
        }
        page.cards.insert(0, Card::new("", [self.into()]).narrow());
        Ok(page.into())
    }

    fn accepts(&mut self, input: &Input) -> bool {
        for field in &mut self.fields {
            field.refill(input);
            field.error = match &self.confirmation {
                Some(name)
                    if field.name == "confirm"
                        && input.has("confirm")
                        && input.text("confirm") != *name =>
                {
                    Some(t!("form-mismatch").to_owned())
                }
                _ if !field.is_shown(input) => None,
                _ if field.kind == Kind::Unavailable => Some(std::mem::take(&mut field.hint)),
                _ if field.is_required && !input.has(field.name) => {
                    Some(t!("form-required", label = field.label))
                }
                // The API would take 0 for its default.
                _ if field.kind == Kind::Number
                    && field.is_required
                    && input.count(field.name).ok() == Some(0) =>
                {
                    Some(t!("form-positive").to_owned())
                }
                _ if field.kind == Kind::Number => {
                    input.number(field.name).err().map(|problem| problem.message)
                }
                _ => None,
            };
        }
        self.fields.iter().all(|field| field.error.is_none())
    }

    /// Puts an error beside its field, or else above the form.
    fn show(&mut self, problem: &Problem, input: &Input) {
        let shown = || self.fields.iter().enumerate().filter(|(_, field)| field.is_shown(input));
        // The outermost name decides: `tags.value` belongs to `tags`, and not to `value`.
        let named =
            problem.field.split('.').find_map(|part| shown().find(|(_, one)| one.has_name(part)));
        let has_reason = |one: &Field| problem.reason.is_some_and(|why| one.reasons.contains(&why));
        let cause = named.or_else(|| shown().find(|(_, one)| has_reason(one))).map(|found| found.0);
        let Some(field) = cause.and_then(|index| self.fields.get_mut(index)) else {
            self.error = Some(match Block::from(problem) {
                Block::Remedy(_, text, link) if self.csrf.is_some() => {
                    Block::Remedy(super::Tone::Bad, text, link)
                }
                other => other,
            });
            return;
        };
        // The label replaces the API's name of the field.
        let rest =
            problem.message.strip_prefix(&problem.field).filter(|_| !problem.field.is_empty());
        let own = rest.map_or_else(|| problem.message.clone(), |rest| field.label.clone() + rest);
        field.error = Some(problem.translated().unwrap_or_else(|| sentence(&own)));
    }
}

impl From<Form> for Block {
    fn from(form: Form) -> Self {
        Self::Form(Box::new(form))
    }
}

impl From<Card> for Reply {
    /// A result to show below its form.
    fn from(card: Card) -> Self {
        Page { cards: vec![card.narrow()], ..Page::default() }.into()
    }
}
