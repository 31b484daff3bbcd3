//! Writes each record of a JSON document on a line of its own, in constant memory.
//!
//! Only the arrays and objects on the way to the root are parsed. In all other values, brackets and
//! quotes are only counted: the reader of JSON lines checks each record later, in parallel.

/// Why a document cannot be split into records. The message follows the name of the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum JsonDocumentError {
    #[error("is not valid JSON in line {line}, at byte {offset}: {why}")]
    Syntax {
        line: u64,
        offset: u64,
        why: JsonTokenError,
    },
    #[error("has nothing at `{root}`; correct `root=`, which `runi contract gen` finds for a file")]
    MissingRoot { root: String },
    #[error("is truncated: it ends in the middle of its JSON; get the whole file again")]
    Truncated,
}

/// Why a byte cannot continue a JSON document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum JsonTokenError {
    #[error("expected a value")]
    ExpectedValue,
    #[error("expected a key in quotes")]
    ExpectedKey,
    #[error("expected `:`")]
    ExpectedColon,
    #[error("expected `,` or `]`")]
    ExpectedArrayEnd,
    #[error("expected `,` or `}}`")]
    ExpectedObjectEnd,
    #[error("expected an array or an object")]
    ExpectedContainer,
    #[error("it is nested too deeply")]
    TooDeep,
    #[error("a string has no closing quote")]
    UnclosedString,
}

/// The deepest nesting on the way to the root.
const MAX_DEPTH: usize = 128;

/// Longer keys are not on the way to the root.
const MAX_KEY: usize = 4096;

pub(super) struct JsonItemSplitter {
    root: Vec<String>,
    /// The open arrays and objects on the way to the root.
    open: Vec<OpenContainer>,
    state: SplitterState,
    /// The current key, with its quotes.
    key: Vec<u8>,
    has_root: bool,
    has_values: bool,
    /// The number of bytes and of line ends so far.
    offset: u64,
    lines: u64,
}

#[derive(Clone, Copy)]
struct OpenContainer {
    is_array: bool,
    /// The number of keys of the root that lead here.
    level: usize,
}

#[derive(Clone, Copy)]
enum SplitterState {
    /// Before a value, to which `level` keys of the root lead. `None` if it is not on the way.
    Value {
        level: Option<usize>,
        may_close: bool,
    },
    BeforeKey {
        may_close: bool,
    },
    Key {
        is_escaped: bool,
    },
    Colon,
    AfterValue,
    Inside(InsideValue),
}

/// The scanner state inside a record or a skipped value.
#[derive(Clone, Copy, Default)]
struct InsideValue {
    is_record: bool,
    depth: u64,
    in_string: bool,
    is_escaped: bool,
    after_space: bool,
}

/// Before a document. A file can have several.
const START: SplitterState = SplitterState::Value {
    level: Some(0),
    may_close: false,
};

impl JsonItemSplitter {
    pub(super) fn new(root: Vec<String>) -> Self {
        Self {
            root,
            open: Vec::new(),
            state: START,
            key: Vec::new(),
            has_root: false,
            has_values: false,
            offset: 0,
            lines: 0,
        }
    }

    /// Converts the next bytes. The error continues the sentence after the name of the file.
    pub(super) fn convert(
        &mut self,
        text: &[u8],
        is_last: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonDocumentError> {
        let text = text
            .strip_prefix(b"\xEF\xBB\xBF")
            .filter(|_| self.offset == 0)
            .unwrap_or(text);

        for byte in text {
            self.offset += 1;
            if let Err(why) = self.step(*byte, out) {
                return Err(JsonDocumentError::Syntax {
                    line: self.lines + 1,
                    offset: self.offset,
                    why,
                });
            }
            self.lines += u64::from(*byte == b'\n');
        }

        match self.state {
            _ if !is_last => Ok(()),
            SplitterState::Value { .. }
                if self.open.is_empty() && (self.has_root || !self.has_values) =>
            {
                Ok(())
            }
            SplitterState::Value { .. } if self.open.is_empty() => {
                Err(JsonDocumentError::MissingRoot {
                    root: self.root.join("."),
                })
            }
            _ => Err(JsonDocumentError::Truncated),
        }
    }

    fn step(&mut self, byte: u8, out: &mut Vec<u8>) -> Result<(), JsonTokenError> {
        let is_array = self.open.last().is_some_and(|open| open.is_array);
        self.state = match (self.state, byte) {
            (SplitterState::Inside(inside), _) => return self.inside(inside, byte, out),
            (SplitterState::Key { is_escaped }, _) => {
                if self.key.len() < MAX_KEY {
                    self.key.push(byte);
                }
                if byte == b'"' && !is_escaped {
                    SplitterState::Colon
                } else {
                    SplitterState::Key {
                        is_escaped: byte == b'\\' && !is_escaped,
                    }
                }
            }
            (state, b' ' | b'\t' | b'\r' | b'\n') => state,
            (
                SplitterState::Value {
                    may_close: true, ..
                },
                b']',
            )
            | (SplitterState::BeforeKey { may_close: true }, b'}') => self.close(),
            (SplitterState::Value { .. }, b',' | b':' | b']' | b'}') => {
                return Err(JsonTokenError::ExpectedValue);
            }
            (SplitterState::Value { level, .. }, _) => return self.begin(level, byte, out),
            (SplitterState::BeforeKey { .. }, b'"') => {
                self.key = vec![byte];
                SplitterState::Key { is_escaped: false }
            }
            (SplitterState::BeforeKey { .. }, _) => return Err(JsonTokenError::ExpectedKey),
            (SplitterState::Colon, b':') => {
                let key = serde_json::from_slice::<String>(&self.key).ok();
                let level = self
                    .open
                    .last()
                    .map(|open| open.level)
                    .filter(|level| self.root.get(*level) == key.as_ref());
                SplitterState::Value {
                    level: level.map(|level| level + 1),
                    may_close: false,
                }
            }
            (SplitterState::Colon, _) => return Err(JsonTokenError::ExpectedColon),
            (SplitterState::AfterValue, b',') if is_array => SplitterState::Value {
                level: self.open.last().map(|open| open.level),
                may_close: false,
            },
            (SplitterState::AfterValue, b',') => SplitterState::BeforeKey { may_close: false },
            (SplitterState::AfterValue, _) if byte == if is_array { b']' } else { b'}' } => {
                self.close()
            }
            (SplitterState::AfterValue, _) => {
                return Err(if is_array {
                    JsonTokenError::ExpectedArrayEnd
                } else {
                    JsonTokenError::ExpectedObjectEnd
                });
            }
        };

        Ok(())
    }

    fn after_value(&self) -> SplitterState {
        if self.open.is_empty() {
            START
        } else {
            SplitterState::AfterValue
        }
    }

    fn close(&mut self) -> SplitterState {
        self.open.pop();
        self.after_value()
    }

    /// Starts a value with its first byte.
    fn begin(
        &mut self,
        level: Option<usize>,
        byte: u8,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonTokenError> {
        if self.open.is_empty() && !matches!(byte, b'[' | b'{') {
            return Err(JsonTokenError::ExpectedContainer);
        }

        let is_root = level == Some(self.root.len());
        let is_item = is_root && self.open.last().is_some_and(|open| open.is_array);
        self.has_root |= is_root;
        // An empty list of pages does not show that the root is wrong.
        self.has_values |= byte != b'[';

        match (level, byte) {
            (Some(_), b'[' | b'{') if self.open.len() >= MAX_DEPTH => {
                return Err(JsonTokenError::TooDeep);
            }
            (Some(level), b'[') if !is_item => {
                self.open.push(OpenContainer {
                    is_array: true,
                    level,
                });
                self.state = SplitterState::Value {
                    level: Some(level),
                    may_close: true,
                };
            }
            (Some(level), b'{') if !is_root => {
                self.open.push(OpenContainer {
                    is_array: false,
                    level,
                });
                self.state = SplitterState::BeforeKey { may_close: true };
            }
            // Many tools write `null` for an empty list.
            _ => {
                return self.inside(
                    InsideValue {
                        is_record: is_item || is_root && byte != b'n',
                        ..InsideValue::default()
                    },
                    byte,
                    out,
                );
            }
        }

        Ok(())
    }

    fn inside(
        &mut self,
        mut inside: InsideValue,
        byte: u8,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonTokenError> {
        let is_space = !inside.in_string && matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        // Only the next byte shows the end of a number or a word.
        if !inside.in_string
            && inside.depth == 0
            && (is_space || matches!(byte, b',' | b']' | b'}'))
        {
            out.extend(inside.is_record.then_some(b'\n'));
            self.state = self.after_value();
            return self.step(byte, out);
        }

        match (inside.in_string, byte) {
            (true, b'\n') => return Err(JsonTokenError::UnclosedString),
            (true, _) if inside.is_escaped => inside.is_escaped = false,
            (true, b'\\') => inside.is_escaped = true,
            (_, b'"') => inside.in_string = !inside.in_string,
            (false, b'[' | b'{') => inside.depth += 1,
            (false, b']' | b'}') => inside.depth -= 1,
            _ => {}
        }

        let is_end = !inside.in_string && inside.depth == 0 && matches!(byte, b'"' | b']' | b'}');
        if inside.is_record && !(is_space && inside.after_space) {
            out.push(if is_space { b' ' } else { byte });
            out.extend(is_end.then_some(b'\n'));
        }

        inside.after_space = is_space;
        self.state = if is_end {
            self.after_value()
        } else {
            SplitterState::Inside(inside)
        };
        Ok(())
    }
}
