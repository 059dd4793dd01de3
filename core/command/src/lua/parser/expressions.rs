//! Reads the expressions of Lua 5.1, from the operators that bind least to those that bind most.

use super::Parser;
use crate::lua::syntax::{Expression, Step};
use crate::lua::tokens::Token;

const COMPARISONS: [&str; 6] = ["==", "~=", "<", "<=", ">", ">="];

/// The precedence among these operators does not matter: no result is a declared key.
const ARITHMETIC: [&str; 6] = ["+", "-", "*", "/", "%", "^"];
const UNARY: [&str; 3] = ["not", "-", "#"];

/// An expression with the steps that follow it, if there are any.
pub(super) fn path<'s>(start: Expression<'s>, steps: Vec<Step<'s>>) -> Expression<'s> {
    if steps.is_empty() { start } else { Expression::Path { start: Box::new(start), steps } }
}

/// The operation with these operands, or the only one.
fn operation<'s>(
    operands: Vec<Expression<'s>>,
    kind: fn(Vec<Expression<'s>>) -> Expression<'s>,
) -> Expression<'s> {
    match <[_; 1]>::try_from(operands) {
        Ok([only]) => only,
        Err(operands) => kind(operands),
    }
}

impl<'s> Parser<'_, 's> {
    pub(super) fn expressions(&mut self) -> Option<Vec<Expression<'s>>> {
        self.separated(&[","], Self::expression)
    }

    pub(super) fn expression(&mut self) -> Option<Expression<'s>> {
        let operands = self.nested(|parser| parser.separated(&["or"], Self::conjunction))?;
        Some(operation(operands, Expression::Either))
    }

    fn conjunction(&mut self) -> Option<Expression<'s>> {
        Some(operation(self.separated(&["and"], Self::comparison)?, Expression::All))
    }

    fn comparison(&mut self) -> Option<Expression<'s>> {
        Some(operation(self.separated(&COMPARISONS, Self::concatenation)?, Expression::Calculation))
    }

    fn concatenation(&mut self) -> Option<Expression<'s>> {
        Some(operation(self.separated(&[".."], Self::arithmetic)?, Expression::Concatenation))
    }

    fn arithmetic(&mut self) -> Option<Expression<'s>> {
        Some(operation(self.separated(&ARITHMETIC, Self::unary)?, Expression::Calculation))
    }

    fn unary(&mut self) -> Option<Expression<'s>> {
        let mut has_operator = false;
        while self.take_any(&UNARY) {
            has_operator = true;
        }
        let operand = self.operand()?;
        Some(if has_operator { Expression::Calculation(vec![operand]) } else { operand })
    }

    fn operand(&mut self) -> Option<Expression<'s>> {
        let operand = match self.peek()? {
            Token::Symbol(b"{") => return self.table(),
            Token::Symbol(b"function") => {
                self.advance();
                return self.function_body(false);
            }
            Token::Symbol(b"nil" | b"true" | b"false") => Expression::Constant,
            Token::Symbol(b"...") => {
                Expression::OtherArguments(self.script.functions.get(self.function)?.others)
            }
            Token::Number(digits) => Expression::Number(str::from_utf8(digits).ok()?.parse().ok()),
            Token::Text(text) => Expression::Text(text.clone()),
            Token::Name(_) | Token::Symbol(_) => return self.path(),
        };
        self.advance();
        Some(operand)
    }

    /// A name or an expression in parentheses, with its indexes and calls.
    pub(super) fn path(&mut self) -> Option<Expression<'s>> {
        let start = if self.take("(") {
            let inner = self.expression()?;
            self.expect(")")?;
            // Parentheses cut a call to its first value, as an `or` with one operand does.
            Expression::Either(vec![inner])
        } else {
            let name = self.name()?;
            self.resolve(name)
        };
        let mut steps = Vec::new();
        loop {
            let line = self.line();
            let step = if self.take(".") {
                Step::Index(Expression::Text(self.name()?.to_vec()))
            } else if self.take("[") {
                let index = self.expression()?;
                self.expect("]")?;
                Step::Index(index)
            } else if self.take(":") {
                let method = Some(self.name()?);
                Step::Call { method, arguments: self.arguments()?, line }
            } else if self.is_at(&["(", "{"]) || matches!(self.peek(), Some(Token::Text(_))) {
                Step::Call { method: None, arguments: self.arguments()?, line }
            } else {
                return Some(path(start, steps));
            };
            steps.push(step);
        }
    }

    fn arguments(&mut self) -> Option<Vec<Expression<'s>>> {
        if self.is_at(&["{"]) {
            return Some(vec![self.table()?]);
        }
        match self.advance()? {
            Token::Text(text) => Some(vec![Expression::Text(text.clone())]),
            Token::Symbol(b"(") => {
                let arguments = if self.is_at(&[")"]) { Vec::new() } else { self.expressions()? };
                self.expect(")")?;
                Some(arguments)
            }
            _ => None,
        }
    }

    fn table(&mut self) -> Option<Expression<'s>> {
        let id = self.script.table_count;
        self.script.table_count += 1;
        let mut items = Vec::new();
        let mut fields = Vec::new();
        self.expect("{")?;
        while !self.take("}") {
            if self.take("[") {
                let index = self.expression()?;
                self.expect("]")?;
                self.expect("=")?;
                fields.push((index, self.expression()?));
            } else if let [(Token::Name(name), _), (Token::Symbol(b"="), _), later @ ..] = self.rest
            {
                self.rest = later;
                fields.push((Expression::Text(name.to_vec()), self.expression()?));
            } else {
                items.push(self.expression()?);
            }
            self.take_any(&[",", ";"]);
        }
        Some(Expression::Table { id, items, fields })
    }
}
