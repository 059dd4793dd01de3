//! Follows the values of a script through its variables, tables and functions.
//!
//! All statements are evaluated again and again, until no variable gets a new origin. So the result covers every branch, and any
//! order of execution.
//!
//! A table or a function *escapes* if it gets into the hands of code that the analysis does not follow. From then on, the table may
//! contain anything, and the function may get any arguments.
//!
//! Bounds: the work that the caller permits.

use std::collections::{BTreeMap, BTreeSet};

use super::library::{self, Builtin};
use super::syntax::{Expression, FunctionId, Script, Statement, Step, TableId, VariableId};
use super::uses::{Doubt, KeyUses};
use super::values::{Origin, Value, Values};

/// Later results of a function are not told apart, so a recursion has an end.
const RESULTS_MAX: usize = 8;

/// An index of a table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Named(Vec<u8>),
    Position(u32),
    /// The index is unknown, so it may equal any other index.
    Unknown,
}

/// What is known so far about all values of a script.
pub(super) struct Flow<'a> {
    script: &'a Script<'a>,
    variables: Vec<Value>,
    /// The tables of the script, then `KEYS` and `ARGV`.
    tables: Vec<BTreeMap<Field, Value>>,
    /// By function: what each result may be. The last one stands for all later ones.
    results: Vec<[Value; RESULTS_MAX]>,
    escaped: BTreeSet<Origin>,
    has_grown: bool,
    work_left: usize,
    /// The line of the current statement or call.
    pub(super) line: usize,
    pub(super) uses: KeyUses<'a>,
}

impl<'a> Flow<'a> {
    /// Adds all keys of a script to `uses`. `work` is about the number of origins that may be examined.
    pub(super) fn run(script: &'a Script<'a>, uses: KeyUses<'a>, work: usize) -> KeyUses<'a> {
        // The extra table is `KEYS`, whose elements `read_table` supplies. `ARGV` follows it.
        let mut tables = vec![BTreeMap::new(); script.table_count + 1];
        tables.push(BTreeMap::from([(Field::Unknown, Origin::Argument.into())]));
        let mut flow = Self {
            script,
            variables: vec![Value::default(); script.variable_count],
            tables,
            results: vec![Default::default(); script.functions.len()],
            escaped: BTreeSet::new(),
            has_grown: true,
            work_left: work,
            line: 0,
            uses,
        };
        while std::mem::take(&mut flow.has_grown) && flow.spend(1) {
            for (statement, line) in &script.statements {
                flow.line = *line;
                flow.execute(statement);
            }
            flow.misuse_escaped();
        }
        if flow.work_left == 0 {
            flow.uses.doubt(Doubt::TooComplex, 0);
        }
        flow.uses
    }

    /// Returns false if no work is left. All values are empty from then on, and so cause no further work.
    pub(super) fn spend(&mut self, work: usize) -> bool {
        self.work_left = self.work_left.saturating_sub(work);
        self.work_left > 0
    }

    fn keys_table(&self) -> TableId {
        self.script.table_count
    }

    fn execute(&mut self, statement: &Statement<'_>) {
        match statement {
            Statement::Assignment { targets, values } => {
                let values = self.evaluate_list(values);
                for (index, target) in targets.iter().enumerate() {
                    self.assign(target, &values.get(index));
                }
            }
            Statement::Loop { variables, iterator } => {
                // Lua's generic `for` gets a function, a state and a control value. It calls the
                // function with the other two, and the first result is the next control value.
                let start = self.evaluate_list(iterator);
                let mut control = start.get(2);
                if let Some(first) = variables.first() {
                    control.add(&self.variable(*first));
                }
                let results = self.call(&start.get(0), &Values::exactly([start.get(1), control]));
                for (index, variable) in variables.iter().enumerate() {
                    self.set(*variable, &results.get(index));
                }
            }
            Statement::Return { function, values } => {
                let values = self.evaluate_list(values);
                self.add_results(*function, &values);
            }
            Statement::Evaluation(expression) => drop(self.evaluate(expression)),
        }
    }

    fn assign(&mut self, target: &Expression<'_>, value: &Value) {
        match target {
            Expression::Local(variable) => self.set(*variable, value),
            Expression::Path { start, steps }
                if let Some((Step::Index(index), earlier)) = steps.split_last() =>
            {
                let table = self.follow(start, earlier).get(0);
                let field = self.field_to_write(index);
                self.write(&table, &field, value);
            }
            // Before Redis 7, a script can replace `KEYS` or `unpack`.
            _ => self.uses.doubt(Doubt::ChangesGlobal, self.line),
        }
    }

    fn variable(&self, variable: VariableId) -> Value {
        match self.variables.get(variable) {
            Some(value) if self.work_left > 0 => value.clone(),
            _ => Value::default(),
        }
    }

    fn set(&mut self, variable: VariableId, value: &Value) {
        if self.spend(value.origins().len())
            && let Some(known) = self.variables.get_mut(variable)
        {
            self.has_grown |= known.add(value);
        }
    }

    fn add_results(&mut self, function: FunctionId, values: &Values) {
        for (index, known) in self.results.get_mut(function).into_iter().flatten().enumerate() {
            let is_last = index + 1 == RESULTS_MAX;
            let value = if is_last { values.any_from(index) } else { values.get(index) };
            self.has_grown |= known.add(&value);
        }
    }

    fn results_of(&self, function: FunctionId) -> Values {
        let mut first = self.results.get(function).map(|all| all.to_vec()).unwrap_or_default();
        let others = first.pop();
        Values { first, others }
    }

    /// The last expression gives all its values, and each other one its first.
    fn evaluate_list(&mut self, expressions: &[Expression<'_>]) -> Values {
        let Some((last, earlier)) = expressions.split_last() else { return Values::default() };
        let mut first: Vec<_> = earlier.iter().map(|one| self.evaluate(one)).collect();
        let end = match last {
            Expression::OtherArguments(variable) => Values::repeated(self.variable(*variable)),
            Expression::Path { start, steps } => self.follow(start, steps),
            _ => Values::exactly([self.evaluate(last)]),
        };
        first.extend(end.first);
        Values { first, others: end.others }
    }

    fn evaluate(&mut self, expression: &Expression<'_>) -> Value {
        let value = match expression {
            Expression::Constant => Value::default(),
            Expression::Number(_) => Origin::Computed.into(),
            // Scripts often initialize a variable with the empty text. As a literal, it would be
            // reported as the name of a key.
            Expression::Text(text) if text.is_empty() => Origin::Computed.into(),
            Expression::Text(text) => Origin::literal(text).into(),
            Expression::Local(variable) | Expression::OtherArguments(variable) => {
                self.variable(*variable)
            }
            Expression::Global(b"KEYS") => Origin::Table(self.keys_table()).into(),
            Expression::Global(b"ARGV") => Origin::Table(self.keys_table() + 1).into(),
            Expression::Global(name) => library::global(self, name).into(),
            Expression::Function(function) => Origin::Function(*function).into(),
            Expression::Table { id, items, fields } => self.create_table(*id, items, fields),
            Expression::Either(operands) => {
                let mut any = Value::default();
                for operand in operands {
                    any.add(&self.evaluate(operand));
                }
                any
            }
            // An earlier operand is only the result if it is `nil` or `false`.
            Expression::All(operands) => self.evaluate_each(operands).pop().unwrap_or_default(),
            Expression::Concatenation(operands) => {
                let parts = self.evaluate_each(operands);
                self.concatenate(&parts)
            }
            Expression::Calculation(operands) => {
                self.evaluate_each(operands);
                Origin::Computed.into()
            }
            Expression::Path { start, steps } => self.follow(start, steps).get(0),
        };
        if self.spend(1 + value.origins().len()) { value } else { Value::default() }
    }

    fn evaluate_each(&mut self, expressions: &[Expression<'_>]) -> Vec<Value> {
        expressions.iter().map(|expression| self.evaluate(expression)).collect()
    }

    pub(super) fn concatenate(&mut self, parts: &[Value]) -> Value {
        let mut joined = Value::from(Origin::literal(b""));
        for part in parts {
            if self.spend(joined.origins().len() * part.origins().len()) {
                joined = joined.followed_by(part);
            }
        }
        joined
    }

    fn create_table(
        &mut self,
        id: TableId,
        items: &[Expression<'_>],
        fields: &[(Expression<'_>, Expression<'_>)],
    ) -> Value {
        let table = Value::from(Origin::Table(id));
        let items = self.evaluate_list(items);
        for (position, item) in (1..).zip(&items.first) {
            self.write(&table, &Field::Position(position), item);
        }
        self.write(&table, &Field::Unknown, &items.others.unwrap_or_default());
        for (index, value) in fields {
            let field = self.field_to_write(index);
            let value = self.evaluate(value);
            self.write(&table, &field, &value);
        }
        table
    }

    fn follow(&mut self, start: &Expression<'_>, steps: &[Step<'_>]) -> Values {
        let mut values = Values::exactly([self.evaluate(start)]);
        for step in steps {
            let current = values.get(0);
            values = match step {
                Step::Index(index) => {
                    self.evaluate(index);
                    Values::exactly([self.read(&current, &field_of(index))])
                }
                Step::Call { method, arguments, line } => {
                    let mut arguments = self.evaluate_list(arguments);
                    let mut callee = current;
                    if let Some(name) = method {
                        arguments.first.insert(0, callee.clone());
                        callee = self.read(&callee, &Field::Named(name.to_vec()));
                    }
                    self.line = *line;
                    self.call(&callee, &arguments)
                }
            };
        }
        values
    }

    /// `pairs` returns the indexes of a table as unknown values, so a table that is used as an index escapes.
    fn field_to_write(&mut self, index: &Expression<'_>) -> Field {
        let value = self.evaluate(index);
        self.escape(&value);
        field_of(index)
    }

    /// The value of `table[field]`.
    pub(super) fn read(&mut self, table: &Value, field: &Field) -> Value {
        let mut value = Value::default();
        for origin in table.origins() {
            match origin {
                Origin::Table(id) => value.add(&self.read_table(*id, field)),
                Origin::Builtin(builtin) => value.insert(library::member(self, *builtin, field)),
                Origin::Argument | Origin::Reply => value.insert(origin.clone()),
                // Texts have the functions of this library as their methods.
                _ if origin.text().is_some() => {
                    value.insert(library::member(self, Builtin::Strings, field))
                }
                _ => value.insert(Origin::Computed),
            };
        }
        value
    }

    fn read_table(&mut self, id: TableId, field: &Field) -> Value {
        let mut value = match field {
            _ if id != self.keys_table() => Value::default(),
            Field::Position(1) => Origin::FirstKey.into(),
            _ => Origin::DeclaredKey.into(),
        };
        let mut work = 1;
        if self.work_left > 0
            && let Some(fields) = self.tables.get(id)
        {
            for (known, content) in fields {
                work += 1;
                if known == field || *known == Field::Unknown || *field == Field::Unknown {
                    work += content.origins().len();
                    value.add(content);
                }
            }
        }
        self.spend(work);
        value
    }

    /// Executes `table[field] = value`.
    pub(super) fn write(&mut self, table: &Value, field: &Field, value: &Value) {
        for origin in table.origins() {
            if !self.spend(1 + value.origins().len()) {
                return;
            }
            match origin {
                Origin::Table(id) if let Some(fields) = self.tables.get_mut(*id) => {
                    self.has_grown |= fields.entry(field.clone()).or_default().add(value);
                }
                Origin::Builtin(_) => self.uses.doubt(Doubt::ChangesGlobal, self.line),
                _ => self.escape(value),
            }
        }
    }

    pub(super) fn call(&mut self, callee: &Value, arguments: &Values) -> Values {
        let mut results = Values::repeated(Value::default());
        for origin in callee.origins() {
            if !self.spend(1 + arguments.size()) {
                break;
            }
            let more = match origin {
                Origin::Function(function) => {
                    self.pass(*function, arguments);
                    self.results_of(*function)
                }
                Origin::Builtin(builtin) => library::call(self, *builtin, arguments),
                _ => self.call_unknown(arguments),
            };
            results = results.or(&more);
            self.spend(results.size());
        }
        results
    }

    pub(super) fn call_unknown(&mut self, arguments: &Values) -> Values {
        self.escape(&arguments.any_from(0));
        Values::repeated(Origin::Computed)
    }

    fn pass(&mut self, function: FunctionId, arguments: &Values) {
        let Some(function) = self.script.functions.get(function) else { return };
        for (index, parameter) in function.parameters.iter().enumerate() {
            self.spend(1);
            self.set(*parameter, &arguments.get(index));
        }
        self.set(function.others, &arguments.any_from(function.parameters.len()));
    }

    pub(super) fn escape(&mut self, value: &Value) {
        for origin in value.origins() {
            match origin {
                Origin::Table(_) | Origin::Function(_) => {
                    self.has_grown |= self.escaped.insert(origin.clone());
                }
                Origin::Builtin(builtin) if builtin.must_not_escape() => {
                    self.uses.doubt(Doubt::IndirectCall, self.line);
                }
                _ => {}
            }
        }
    }

    /// Does to all escaped tables and functions what unknown code could do.
    fn misuse_escaped(&mut self) {
        let anything = Value::from(Origin::Computed);
        for origin in self.escaped.clone() {
            let reached = if let Origin::Function(function) = origin {
                self.pass(function, &Values::repeated(anything.clone()));
                self.results_of(function).any_from(0)
            } else {
                let table = Value::from(origin);
                self.write(&table, &Field::Unknown, &anything);
                self.read(&table, &Field::Unknown)
            };
            self.escape(&reached);
        }
    }
}

fn field_of(index: &Expression<'_>) -> Field {
    match index {
        Expression::Text(name) => Field::Named(name.clone()),
        Expression::Number(Some(position)) => Field::Position(*position),
        _ => Field::Unknown,
    }
}
