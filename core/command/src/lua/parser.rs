//! Reads the statements of Lua 5.1. It accepts some scripts that a server refuses, which does no harm: those never run.
//!
//! Bounds: [`DEPTH_MAX`] nested blocks and expressions, which also limits the stack of the analysis, and [`NAMES_MAX`].

mod expressions;

use super::syntax::{Expression, Function, FunctionId, Script, Statement, Step, VariableId};
use super::tokens::Token;

const DEPTH_MAX: usize = 48;

/// The maximum number of visible variables, and of targets of one assignment. Lua itself permits 200 in each
/// function.
const NAMES_MAX: usize = 400;

/// Parses the tokens of a script. `None` if the script is invalid, or is nested too deeply.
pub(super) fn parse<'s>(tokens: &[(Token<'s>, usize)]) -> Option<Script<'s>> {
    let mut parser = Parser {
        rest: tokens,
        script: Script::default(),
        names: Vec::new(),
        function: 0,
        depth: 0,
    };
    let others = parser.new_variable();
    parser.script.functions.push(Function { parameters: Vec::new(), others });
    parser.block()?;
    parser.rest.is_empty().then_some(parser.script)
}

struct Parser<'t, 's> {
    rest: &'t [(Token<'s>, usize)],
    script: Script<'s>,
    /// The visible local variables, the innermost last. A name without a variable hides outer ones, and counts as global.
    names: Vec<(&'s [u8], Option<VariableId>)>,
    /// The function that is being read.
    function: FunctionId,
    depth: usize,
}

impl<'t, 's> Parser<'t, 's> {
    fn peek(&self) -> Option<&'t Token<'s>> {
        self.rest.first().map(|(token, _)| token)
    }

    fn advance(&mut self) -> Option<&'t Token<'s>> {
        let ((token, _), later) = self.rest.split_first()?;
        self.rest = later;
        Some(token)
    }

    fn line(&self) -> usize {
        self.rest.first().map_or(0, |(_, line)| *line)
    }

    fn is_at(&self, symbols: &[&str]) -> bool {
        symbols.iter().any(|symbol| self.peek() == Some(&Token::Symbol(symbol.as_bytes())))
    }

    /// Skips the next token if it is one of these.
    fn take_any(&mut self, symbols: &[&str]) -> bool {
        self.is_at(symbols) && self.advance().is_some()
    }

    fn take(&mut self, symbol: &str) -> bool {
        self.take_any(&[symbol])
    }

    fn expect(&mut self, symbol: &str) -> Option<()> {
        self.take(symbol).then_some(())
    }

    fn name(&mut self) -> Option<&'s [u8]> {
        match self.advance()? {
            Token::Name(name) => Some(name),
            _ => None,
        }
    }

    /// One or more parts, with one of these symbols between them.
    fn separated<T>(
        &mut self,
        symbols: &[&str],
        part: fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut parts = vec![part(self)?];
        while self.take_any(symbols) {
            parts.push(part(self)?);
        }
        Some(parts)
    }

    /// Reads something one level deeper. The variables that it declares end with it.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        if self.depth == DEPTH_MAX {
            return None;
        }
        let visible = self.names.len();
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        self.names.truncate(visible);
        result
    }

    fn new_variable(&mut self) -> VariableId {
        self.script.variable_count += 1;
        self.script.variable_count - 1
    }

    fn declare(&mut self, name: &'s [u8]) -> VariableId {
        let variable = self.new_variable();
        self.names.push((name, Some(variable)));
        variable
    }

    fn resolve(&self, name: &'s [u8]) -> Expression<'s> {
        match self.names.iter().rfind(|(known, _)| *known == name) {
            Some((_, Some(variable))) => Expression::Local(*variable),
            _ => Expression::Global(name),
        }
    }

    fn add(&mut self, statement: Statement<'s>, line: usize) {
        self.script.statements.push((statement, line));
    }

    fn is_at_end_of_block(&self) -> bool {
        self.rest.is_empty() || self.is_at(&["end", "else", "elseif", "until"])
    }

    fn statements(&mut self) -> Option<()> {
        while self.names.len() <= NAMES_MAX {
            if self.is_at_end_of_block() {
                return Some(());
            }
            self.statement()?;
        }
        None
    }

    fn block(&mut self) -> Option<()> {
        self.nested(Self::statements)
    }

    fn do_block(&mut self) -> Option<()> {
        self.expect("do")?;
        self.block()?;
        self.expect("end")
    }

    fn condition(&mut self) -> Option<()> {
        let line = self.line();
        let condition = self.expression()?;
        self.add(Statement::Evaluation(condition), line);
        Some(())
    }

    fn statement(&mut self) -> Option<()> {
        let line = self.line();
        if self.take_any(&[";", "break"]) {
            Some(())
        } else if self.is_at(&["do"]) {
            self.do_block()
        } else if self.take("if") {
            self.branches()
        } else if self.take("while") {
            self.condition()?;
            self.do_block()
        } else if self.take("repeat") {
            // The condition sees the variables of the block.
            self.nested(|parser| {
                parser.statements()?;
                parser.expect("until")?;
                parser.condition()
            })
        } else if self.take("for") {
            self.nested(|parser| parser.for_loop(line))
        } else if self.take("function") {
            self.named_function(line)
        } else if self.take("local") {
            self.local(line)
        } else if self.take("return") {
            let has_values = !self.is_at_end_of_block() && !self.is_at(&[";"]);
            let values = if has_values { self.expressions()? } else { Vec::new() };
            self.add(Statement::Return { function: self.function, values }, line);
            Some(())
        } else {
            self.assignment_or_call(line)
        }
    }

    fn branches(&mut self) -> Option<()> {
        self.separated(&["elseif"], |parser| {
            parser.condition()?;
            parser.expect("then")?;
            parser.block()
        })?;
        if self.take("else") {
            self.block()?;
        }
        self.expect("end")
    }

    fn for_loop(&mut self, line: usize) -> Option<()> {
        let names = self.separated(&[","], Self::name)?;
        let is_numeric = self.take("=");
        if !is_numeric {
            self.expect("in")?;
        }
        let values = self.expressions()?;
        let variables: Vec<_> = names.into_iter().map(|name| self.declare(name)).collect();
        let statement = if is_numeric {
            let targets = variables.into_iter().map(Expression::Local).collect();
            Statement::Assignment { targets, values: vec![Expression::Calculation(values)] }
        } else {
            Statement::Loop { variables, iterator: values }
        };
        self.add(statement, line);
        self.do_block()
    }

    /// Such as `function queue.jobs:push(job) end`.
    fn named_function(&mut self, line: usize) -> Option<()> {
        let first = self.name()?;
        let mut steps = Vec::new();
        let mut is_method = false;
        while self.is_at(&[".", ":"]) {
            is_method = self.is_at(&[":"]);
            self.advance();
            steps.push(Step::Index(Expression::Text(self.name()?.to_vec())));
        }
        let targets = vec![expressions::path(self.resolve(first), steps)];
        let values = vec![self.function_body(is_method)?];
        self.add(Statement::Assignment { targets, values }, line);
        Some(())
    }

    fn local(&mut self, line: usize) -> Option<()> {
        let statement = if self.take("function") {
            // The name is declared before the body is read, because the function can call itself.
            let name = self.name()?;
            let targets = vec![Expression::Local(self.declare(name))];
            Statement::Assignment { targets, values: vec![self.function_body(false)?] }
        } else {
            // The names are declared after the values are read: in `local x = x`, the value is the
            // outer `x`.
            let names = self.separated(&[","], Self::name)?;
            let values = if self.take("=") { self.expressions()? } else { Vec::new() };
            let targets = names.into_iter().map(|name| Expression::Local(self.declare(name)));
            Statement::Assignment { targets: targets.collect(), values }
        };
        self.add(statement, line);
        Some(())
    }

    fn assignment_or_call(&mut self, line: usize) -> Option<()> {
        let targets = self.separated(&[","], Self::path)?;
        let statement = if targets.len() <= NAMES_MAX && self.take("=") {
            Statement::Assignment { targets, values: self.expressions()? }
        } else {
            let [call] = targets.try_into().ok()?;
            if !call.has_several_values() {
                return None;
            }
            Statement::Evaluation(call)
        };
        self.add(statement, line);
        Some(())
    }

    /// Reads a function from its parameters on.
    fn function_body(&mut self, is_method: bool) -> Option<Expression<'s>> {
        let id = self.script.functions.len();
        let outer = std::mem::replace(&mut self.function, id);
        self.nested(|parser| {
            let function = parser.parameters(is_method)?;
            parser.script.functions.push(function);
            parser.statements()?;
            parser.expect("end")
        })?;
        self.function = outer;
        Some(Expression::Function(id))
    }

    fn parameters(&mut self, is_method: bool) -> Option<Function> {
        let mut parameters = Vec::new();
        if is_method {
            parameters.push(self.declare(b"self"));
        }
        self.expect("(")?;
        while !self.take(")") {
            if self.take("...") {
                // Lua 5.1 also puts these arguments into a table named `arg`. Without a variable,
                // the name counts as the global `arg`, whose use the analysis reports.
                self.names.push((b"arg", None));
            } else {
                let name = self.name()?;
                parameters.push(self.declare(name));
            }
            self.take(",");
        }
        Some(Function { parameters, others: self.new_variable() })
    }
}
