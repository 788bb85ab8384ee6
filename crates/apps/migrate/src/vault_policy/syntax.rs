//! Reads the syntax of a Vault policy: HCL version 1 without heredocs, or JSON.

/// The default limit of an entry in Vault's storage.
const BYTES_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 16;

#[derive(Debug)]
pub(super) enum Value {
    /// A string, number or boolean.
    Text(String),
    List(Vec<Value>),
    Object(Vec<Member>),
}

/// `a "b" { }` is read as `a = { "b" = { } }`. A name may occur several times.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) value: Value,
}

/// Returns the top-level members, or the first mistake with its line.
pub(super) fn parse(text: &str) -> Result<Vec<Member>, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("the policy is over the limit of {BYTES_MAX} bytes"));
    }
    let mut reader = Reader { rest: twinkeep_files::input::decode_str(text), line: 1 };
    reader.document().map_err(|problem| format!("line {}: {problem}", reader.line))
}

struct Reader<'a> {
    rest: &'a str,
    line: usize,
}

type Parsed<T> = Result<T, &'static str>;

impl<'a> Reader<'a> {
    /// Also accepts several documents in a row, as `cat` joins them.
    fn document(&mut self) -> Parsed<Vec<Member>> {
        let mut members = Vec::new();
        while self.peek()?.is_some() {
            if self.eat('{')? {
                members.extend(self.until('}', |reader| reader.member(0))?);
            } else {
                members.push(self.member(0)?);
                self.eat(',')?;
            }
        }
        Ok(members)
    }

    fn member(&mut self, depth: usize) -> Parsed<Member> {
        let depth = deeper(depth)?;
        let (name, line) = (self.text()?, self.line);
        let value = if self.eat('=')? || self.eat(':')? || self.peek()? == Some('{') {
            self.value(depth)?
        } else {
            Value::Object(vec![self.member(depth)?])
        };
        Ok(Member { line, name, value })
    }

    fn value(&mut self, depth: usize) -> Parsed<Value> {
        if self.eat('{')? {
            self.until('}', |reader| reader.member(depth)).map(Value::Object)
        } else if self.eat('[')? {
            self.until(']', |reader| reader.value(deeper(depth)?)).map(Value::List)
        } else {
            self.text().map(Value::Text)
        }
    }

    fn until<T>(&mut self, end: char, item: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        while !self.eat(end)? {
            items.push(item(self)?);
            self.eat(',')?;
        }
        Ok(items)
    }

    fn text(&mut self) -> Parsed<String> {
        let is_word = |c: char| c.is_alphanumeric() || "_-.".contains(c);
        match self.peek()? {
            Some('"') => self.string(),
            Some(c) if is_word(c) => {
                let len = self.rest.find(|c| !is_word(c)).unwrap_or(self.rest.len());
                Ok(self.take(len).to_owned())
            }
            Some(_) => Err("expected a name or a string in double quotes"),
            None => Err("the policy ends too early; close each `{` and `[`"),
        }
    }

    fn string(&mut self) -> Parsed<String> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let text = strings.next().and_then(Result::ok);
        let text = text.ok_or("close the string on its line, and use only JSON's escapes")?;
        // Inside `${ }`, HCL treats quotes and escapes differently.
        if self.take(strings.byte_offset()).contains("${") {
            return Err("replace `${...}` with its value");
        }
        Ok(text)
    }

    fn eat(&mut self, symbol: char) -> Parsed<bool> {
        let is_next = self.peek()? == Some(symbol);
        self.take(if is_next { symbol.len_utf8() } else { 0 });
        Ok(is_next)
    }

    /// Skips white space, comments, and the byte order marks of files that `cat` has joined.
    fn peek(&mut self) -> Parsed<Option<char>> {
        let is_blank = |c: char| c.is_whitespace() || c == '\u{feff}';
        loop {
            self.take(self.rest.len() - self.rest.trim_start_matches(is_blank).len());
            if self.rest.starts_with('#') || self.rest.starts_with("//") {
                self.take(self.rest.find('\n').unwrap_or(self.rest.len()));
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                self.take(comment.find("*/").ok_or("close the comment with `*/`")? + "/**/".len());
            } else {
                return Ok(self.rest.chars().next());
            }
        }
    }

    fn take(&mut self, len: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(len);
        self.line += taken.matches('\n').count();
        taken
    }
}

fn deeper(depth: usize) -> Parsed<usize> {
    (depth < DEPTH_MAX).then_some(depth + 1).ok_or("a policy has at most 16 levels of nesting")
}
