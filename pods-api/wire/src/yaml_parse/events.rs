//! Reads the events of a YAML text with granit-parser, which serde-saphyr and kube-client use, too.

use std::borrow::Cow;

use serde_saphyr::granit_parser::{
    ErrorKind, Event, Options, ParseResult, Parser, ScalarStyle, ScanError, Span, StrInput,
};

/// The events of a text. The span of a value begins at its anchor or tag, and an absent value is an empty
/// plain scalar.
pub struct YamlEvents<'text>(Parser<'text, StrInput<'text>>);

impl<'text> YamlEvents<'text> {
    pub fn new(text: &'text str) -> Self {
        // By default, a line within brackets or quotes can begin with any number of spaces.
        let mut options = Options::default();
        options.block_scalar_eof_without_line_feed = true;
        options.emit_anchor_events = true;
        options.emit_comments = false;
        Self(Parser::new_from_str_with_options(text, options))
    }

    /// Moves the start of a value's span to its tag or its anchor, whichever comes first.
    fn include_properties(&mut self, event: &Event<'_>, span: &mut Span) {
        if let Some(tag) = span.tag_start() {
            span.start = tag;
        }
        // The event of an anchor directly follows that of its value.
        if event.anchor_id().is_some()
            && let Some(Ok((_, anchor))) = self.0.next_event()
            && anchor.start.index() < span.start.index()
        {
            span.start = anchor.start;
        }
    }
}

impl<'text> Iterator for YamlEvents<'text> {
    type Item = ParseResult<'text>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut event, mut span) = match self.0.next_event()? {
            Ok(next) => next,
            Err(error) => return Some(Err(correct_message(error))),
        };

        // The parser reports an absent value as `~`.
        if let Event::Scalar(text, ScalarStyle::Plain, ..) = &mut event
            && span.is_empty()
        {
            *text = Cow::Borrowed("");
        }
        self.include_properties(&event, &mut span);
        Some(Ok((event, span)))
    }
}

/// The parser calls a missing value an unexpected end of the text, also in the middle of it.
fn correct_message(error: ScanError) -> ScanError {
    match error.kind() {
        ErrorKind::UnexpectedEofFlowSequence
        | ErrorKind::UnexpectedEofFlowMapping
        | ErrorKind::UnexpectedEofImplicitFlowMapping
        | ErrorKind::UnexpectedEofBlockSequence
        | ErrorKind::UnexpectedEofBlockMapping => {
            ScanError::new(*error.marker(), ErrorKind::ExpectedNodeContent.to_string())
        }
        _ => error,
    }
}
