//! Parses metric math.

use super::tokens::{Tokens, unexpected, unquoted};

/// The most parentheses, calls and signs inside each other.
const DEPTH_MAX: usize = 32;

/// Computes one value from two.
pub(super) type Operator = fn(f64, f64) -> f64;

/// The operators of each precedence, the weakest first. A comparison gives 1 or 0.
const OPERATORS: [&[(&str, Operator)]; 6] = [
    &[("OR", or), ("||", or)],
    &[("AND", and), ("&&", and)],
    &[
        ("==", |a, b| {
            a.partial_cmp(&b).is_some_and(|it| it.is_eq()).into()
        }),
        ("!=", |a, b| {
            a.partial_cmp(&b).is_some_and(|it| it.is_ne()).into()
        }),
        ("<", |a, b| (a < b).into()),
        ("<=", |a, b| (a <= b).into()),
        (">", |a, b| (a > b).into()),
        (">=", |a, b| (a >= b).into()),
    ],
    &[("+", |a, b| a + b), ("-", |a, b| a - b)],
    &[("*", |a, b| a * b), ("/", |a, b| a / b)],
    &[("^", f64::powf)],
];

fn or(a: f64, b: f64) -> f64 {
    (a != 0.0 || b != 0.0).into()
}

fn and(a: f64, b: f64) -> f64 {
    (a != 0.0 && b != 0.0).into()
}

pub(super) enum Expression {
    Number(f64),
    Text(String),
    /// The id of a query, or a keyword such as `REPEAT`.
    Name(String),
    Array(Vec<Self>),
    Binary(Operator, Box<[Self; 2]>),
    Call(String, Vec<Self>),
    /// The place of a search among the plan's inputs. It replaces the call of `SEARCH`.
    Input(usize),
}

impl Expression {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = Tokens::of_math(text)?;
        let expression = binary(&mut tokens, 0, 0)?;
        tokens.expect_end().map(|()| expression)
    }

    pub(super) fn children(&mut self) -> &mut [Self] {
        match self {
            Self::Array(items) | Self::Call(_, items) => items,
            Self::Binary(_, sides) => &mut sides[..],
            Self::Number(_) | Self::Text(_) | Self::Name(_) | Self::Input(_) => &mut [],
        }
    }
}

fn binary(tokens: &mut Tokens<'_>, precedence: usize, depth: usize) -> Result<Expression, String> {
    let Some(operators) = OPERATORS.get(precedence) else {
        return operand(tokens, depth + 1);
    };
    let mut left = binary(tokens, precedence + 1, depth)?;
    while let Some((_, operator)) = operators.iter().find(|(symbol, _)| tokens.skip(symbol)) {
        let right = binary(tokens, precedence + 1, depth)?;
        left = Expression::Binary(*operator, Box::new([left, right]));
    }
    Ok(left)
}

fn operand(tokens: &mut Tokens<'_>, depth: usize) -> Result<Expression, String> {
    if depth > DEPTH_MAX {
        return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
    }
    let token = tokens.take()?;
    Ok(match token {
        "(" => {
            let inner = binary(tokens, 0, depth)?;
            tokens.expect(")").map(|()| inner)?
        }
        "[" => Expression::Array(list(tokens, "]", depth)?),
        "-" => {
            let power = binary(tokens, OPERATORS.len() - 1, depth)?;
            Expression::Binary(|a, b| a - b, Box::new([Expression::Number(0.0), power]))
        }
        _ if token.starts_with(|it: char| it.is_ascii_alphabetic()) => match tokens.skip("(") {
            true => Expression::Call(token.to_owned(), list(tokens, ")", depth)?),
            false => Expression::Name(token.to_owned()),
        },
        _ => {
            let number = token.parse().ok().map(Expression::Number);
            number
                .or_else(|| unquoted(token).map(Expression::Text))
                .ok_or_else(|| unexpected(token))?
        }
    })
}

fn list(tokens: &mut Tokens<'_>, end: &str, depth: usize) -> Result<Vec<Expression>, String> {
    let mut items = Vec::new();
    while !tokens.skip(end) {
        if !items.is_empty() {
            tokens.expect(",")?;
        }
        items.push(binary(tokens, 0, depth)?);
    }
    Ok(items)
}
