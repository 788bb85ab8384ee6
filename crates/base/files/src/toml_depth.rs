//! Limits the nesting of TOML before a tree is built from it.
//!
//! The `toml` crate allows 80 brackets with a key of 80 parts in each. Converting or dropping a
//! tree of that depth overflows the stack.

use toml_parser::decoder::Encoding;
use toml_parser::parser::{EventReceiver, parse_document};
use toml_parser::{ErrorSink, ParseError, Source, Span};

/// Most key parts, arrays and inline tables on the way to a value. A table header counts
/// separately.
const DEPTH_MAX: usize = 32;

/// Fails if a text is nested too deeply. The error is the text's first, since an unclosed bracket
/// can be the cause.
pub(crate) fn check(text: &str) -> Result<(), ParseError> {
    let (mut nesting, mut first_error) = (Nesting::default(), None::<ParseError>);
    parse_document(&Source::new(text).lex().into_vec(), &mut nesting, &mut first_error);
    first_error.filter(|_| nesting.is_too_deep).map_or(Ok(()), Err)
}

#[derive(Default)]
struct Nesting {
    depth: usize,
    /// The depth inside each open array or inline table.
    brackets: Vec<usize>,
    is_too_deep: bool,
}

impl Nesting {
    fn descend(&mut self, span: Span, errors: &mut dyn ErrorSink) {
        self.depth += 1;
        if self.depth > DEPTH_MAX && !self.is_too_deep {
            self.is_too_deep = true;
            let problem = format!("keys and values are nested more than {DEPTH_MAX} levels deep");
            errors.report_error(ParseError::new(problem).with_unexpected(span));
        }
    }

    /// Returns whether the parser may recurse into the brackets.
    fn open(&mut self, span: Span, errors: &mut dyn ErrorSink) -> bool {
        self.descend(span, errors);
        self.brackets.push(self.depth);
        !self.is_too_deep
    }

    fn close(&mut self) {
        self.depth = self.brackets.pop().map_or(0, |inside| inside - 1);
    }
}

impl EventReceiver for Nesting {
    fn simple_key(&mut self, span: Span, _: Option<Encoding>, errors: &mut dyn ErrorSink) {
        self.descend(span, errors);
    }

    fn inline_table_open(&mut self, span: Span, errors: &mut dyn ErrorSink) -> bool {
        self.open(span, errors)
    }

    fn inline_table_close(&mut self, _: Span, _: &mut dyn ErrorSink) {
        self.close();
    }

    fn array_open(&mut self, span: Span, errors: &mut dyn ErrorSink) -> bool {
        self.open(span, errors)
    }

    fn array_close(&mut self, _: Span, _: &mut dyn ErrorSink) {
        self.close();
    }

    fn value_sep(&mut self, _: Span, _: &mut dyn ErrorSink) {
        self.depth = self.brackets.last().copied().unwrap_or(0);
    }

    fn newline(&mut self, _: Span, _: &mut dyn ErrorSink) {
        if self.brackets.is_empty() {
            self.depth = 0;
        }
    }
}
