//! A script as the analysis needs it.
//!
//! The analysis takes every statement for one that can run at any time. So a script is one list of statements, without blocks,
//! conditions and functions around them. Each local variable has its own number, which makes scopes needless.

/// The number of a local variable.
pub(super) type VariableId = usize;

/// The number of a function. The script itself is the first one.
pub(super) type FunctionId = usize;

/// The number of a place in the text that creates a table.
pub(super) type TableId = usize;

/// A whole script.
#[derive(Debug, Default)]
pub(super) struct Script<'s> {
    /// The statements, each with the number of its line.
    pub(super) statements: Vec<(Statement<'s>, usize)>,
    pub(super) functions: Vec<Function>,
    pub(super) variable_count: usize,
    pub(super) table_count: usize,
}

/// The variables that get the arguments of a function.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) parameters: Vec<VariableId>,
    /// Stands for `...`.
    pub(super) others: VariableId,
}

/// A statement, or the condition of one.
#[derive(Debug)]
pub(super) enum Statement<'s> {
    Assignment {
        targets: Vec<Expression<'s>>,
        values: Vec<Expression<'s>>,
    },
    /// `for variables in iterator do`
    Loop {
        variables: Vec<VariableId>,
        iterator: Vec<Expression<'s>>,
    },
    Return {
        function: FunctionId,
        values: Vec<Expression<'s>>,
    },
    /// An expression of which only the calls matter.
    Evaluation(Expression<'s>),
}

/// An expression.
#[derive(Debug)]
pub(super) enum Expression<'s> {
    /// `nil`, `true` or `false`, which cannot be a part of a key.
    Constant,
    /// A number, with its value if it is written as a whole number.
    Number(Option<u32>),
    Text(Vec<u8>),
    Local(VariableId),
    Global(&'s [u8]),
    /// `...`
    OtherArguments(VariableId),
    Function(FunctionId),
    Table {
        id: TableId,
        items: Vec<Self>,
        fields: Vec<(Self, Self)>,
    },
    /// The operands of `or`, or one expression in parentheses.
    Either(Vec<Self>),
    /// The operands of `and`.
    All(Vec<Self>),
    /// The operands of `..`.
    Concatenation(Vec<Self>),
    /// The operands of a calculation or a comparison.
    Calculation(Vec<Self>),
    /// Such as `redis.call('time')[1]`.
    Path {
        start: Box<Self>,
        steps: Vec<Step<'s>>,
    },
}

/// A part of [`Expression::Path`].
#[derive(Debug)]
pub(super) enum Step<'s> {
    Index(Expression<'s>),
    Call { method: Option<&'s [u8]>, arguments: Vec<Expression<'s>>, line: usize },
}

impl Expression<'_> {
    /// Whether the expression stands for any number of values at the end of a list.
    pub(super) fn has_several_values(&self) -> bool {
        match self {
            Self::OtherArguments(_) => true,
            Self::Path { steps, .. } => matches!(steps.last(), Some(Step::Call { .. })),
            _ => false,
        }
    }
}
