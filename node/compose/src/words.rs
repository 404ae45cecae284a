//! Splits a command into words as Compose does. No shell runs the command: `#` is an ordinary character, and an unquoted `;`,
//! `&`, `|`, `<` or `>` ends the command.

/// Returns the words, and the ignored rest of the line from the first unquoted shell operator.
pub(super) fn split(line: &str) -> Result<(Vec<String>, &str), &'static str> {
    let (mut words, mut word, mut closing, mut characters) =
        (Vec::new(), None::<String>, None, line.char_indices());
    while let Some((at, one)) = characters.next() {
        let kept = match (one, closing) {
            ('\\', _) if closing != Some('\'') => {
                match characters
                    .next()
                    .ok_or("the command ends in a backslash")?
                    .1
                {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                }
            }
            ('"' | '\'', _) if closing.is_none_or(|quote| quote == one) => {
                closing = closing.xor(Some(one));
                word.get_or_insert_default();
                continue;
            }
            (_, Some(last)) => {
                closing.take_if(|_| last == one);
                one
            }
            (' ' | '\t' | '\r' | '\n', _) => {
                words.extend(word.take());
                continue;
            }
            ('`', _) => *closing.insert(one),
            ('(', _) if word.as_ref().is_some_and(|it| it.ends_with('$')) => {
                closing = Some(')');
                one
            }
            ('(' | ')', _) => return Err("a parenthesis needs quotes"),
            (';' | '&' | '|' | '<' | '>', _) => {
                words.extend(word.filter(|it| {
                    one != '>' || !it.starts_with(|first: char| first.is_ascii_digit())
                }));
                return Ok((words, &line[at..]));
            }
            _ => one,
        };
        word.get_or_insert_default().push(kept);
    }
    words.extend(word);
    closing.map_or(Ok((words, "")), |_| Err("a quote is not closed"))
}
