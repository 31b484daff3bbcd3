"""Draws typed queries over small tables with difficult values.

Every query has exactly one right answer: where the order of rows matters, they are ordered by all columns.
"""

import random
import re

from grammar import AGGREGATES, COLUMNS, EXPRESSIONS, LITERALS, SUBQUERIES, WINDOWS

from support.cases import Case

HOLE = re.compile(r"\{([\w:]+)\}")

# The columns that an expression can use, with their kinds.
Scope = list[tuple[str, str]]


class Generator:
    def __init__(self, seed: int):
        self.random = random.Random(seed)
        self.names = 0
        # Names of columns that tables can have, too.
        self.columns: list[str] = []
        # The views of `with`, and the kinds of their columns.
        self.views: dict[str, list[str]] = {}
        # Whether expressions can have sub-queries.
        self.may_nest = True

    def cases(self, count: int) -> list[Case]:
        """Cases over the same three tables."""
        tables = {name: self.table() for name in ("r", "v", "w")}
        return [
            self.row_level(tables) if self.chance(0.2) else self.whole_query(tables)
            for _ in range(count)
        ]

    def table(self) -> str:
        rows = [", ".join(f"{name} {kind}" for name, (kind, _, _) in COLUMNS.items())]
        for number in range(self.random.choice([0, 1, *range(4, 16)])):
            rows.append(
                ",".join(
                    [
                        str(number),
                        *(
                            self.random.choice(values)
                            for _, _, values in COLUMNS.values()
                            if values
                        ),
                    ]
                )
            )
        return "\n".join(rows)

    def row_level(self, tables: dict[str, str]) -> Case:
        """A query that Runi runs as a row-level step."""
        scope = [(column, kind) for column, (_, kind, _) in COLUMNS.items()]
        self.may_nest = False
        columns = {
            f"c{index}": self.expression(kind, scope, 3)
            for index, kind in enumerate(self.kinds())
        }
        where = (
            f" where {self.expression('bool', scope, 3)}" if self.chance(0.5) else ""
        )
        self.may_nest = True
        select = ", ".join(f"{text} as {name}" for name, text in columns.items())
        return Case("random", f"select {select} from r{where}", tables, row_level=True)

    def whole_query(self, tables: dict[str, str]) -> Case:
        kinds = self.kinds()
        self.columns = self.random.sample(list(COLUMNS), len(COLUMNS))
        text = self.query(2, kinds)
        if self.chance(0.15):
            return Case(
                "random",
                f"select * from ({text}) q{self.order(len(kinds))}",
                tables,
                ordered=True,
            )
        return Case("random", text, tables)

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def name(self) -> str:
        self.names += 1
        return f"a{self.names}"

    def table_name(self) -> str:
        return self.columns.pop() if self.columns and self.chance(0.1) else self.name()

    def kinds(self) -> list[str]:
        return self.random.choices(list(EXPRESSIONS), k=self.random.randint(1, 4))

    # Queries with the columns `c0`, `c1`, … of the given kinds

    def query(self, depth: int, kinds: list[str]) -> str:
        if depth > 0 and self.chance(0.15):
            operators = [
                "union",
                "union all",
                "intersect",
                "except",
                "intersect all",
                "except all",
            ]
            parts = [
                self.select(depth - 1, kinds)
                for _ in range(self.random.choice([2, 2, 3]))
            ]
            return parts[0] + "".join(
                f" {self.random.choice(operators)} {part}" for part in parts[1:]
            )
        if depth > 0 and self.chance(0.1):
            name, inner, outer_views = self.name(), self.kinds(), self.views
            text = self.query(depth - 1, inner)
            self.views = {**outer_views, name: inner}
            body = self.select(depth, kinds, name)
            self.views = outer_views
            return f"with {name} as ({text}) {body}"
        return self.select(depth, kinds)

    def select(self, depth: int, kinds: list[str], view: str | None = None) -> str:
        table, scope = self.source(depth, view)
        where = (
            f" where {self.expression('bool', scope, depth)}"
            if self.chance(0.35)
            else ""
        )
        # The optimizer knows then that the column is constant.
        if not where and self.chance(0.1):
            where = f" where {self.constant(scope)}"
        if self.chance(0.3):
            return self.grouped(kinds, f"{table}{where}", scope)
        make = self.window if self.chance(0.25) else self.expression
        columns = ", ".join(
            f"{make(kind, scope, depth)} as c{index}"
            for index, kind in enumerate(kinds)
        )
        distinct = "distinct " if self.chance(0.1) else ""
        text = f"select {distinct}{columns} from {table}{where}"
        return (
            f"select * from ({text}{self.order(len(kinds))}) {self.name()}"
            if self.chance(0.1)
            else text
        )

    def order(self, columns: int) -> str:
        """Orders the rows by all columns, and returns some of them."""
        directions = ["", " desc", " nulls first", " desc nulls last"]
        order = ", ".join(
            f"c{index}{self.random.choice(directions)}"
            for index in self.random.sample(range(columns), columns)
        )
        limit = f" limit {self.random.randint(0, 6)}" if self.chance(0.7) else ""
        offset = f" offset {self.random.randint(0, 3)}" if self.chance(0.4) else ""
        return f" order by {order}{limit}{offset}"

    def grouped(self, kinds: list[str], table: str, scope: Scope) -> str:
        """A query with aggregates. Some columns are keys of the groups."""
        sets = self.chance(0.3)
        columns, keys = [], []
        for index, kind in enumerate(kinds):
            own = [column for column, other in scope if other == kind]
            if self.chance(0.4) and (own or not sets):
                # The keys of `rollup` are columns, so that no other expression contains them.
                columns.append(
                    self.random.choice(own) if sets else self.expression(kind, scope, 1)
                )
                keys.append(columns[-1] if sets else str(index + 1))
            else:
                columns.append(self.aggregate(kind, scope, 1))
        group = (
            self.sets(list(dict.fromkeys(keys))) if sets and keys else ", ".join(keys)
        )
        select = ", ".join(
            f"{column} as c{index}" for index, column in enumerate(columns)
        )
        having = (
            f" having {self.fill('count(*) > {literal:int}', scope, 0)}"
            if self.chance(0.2)
            else ""
        )
        return f"select {select} from {table}{f' group by {group}' if group else ''}{having}"

    def sets(self, keys: list[str]) -> str:
        some = [
            f"({', '.join(self.random.sample(keys, self.random.randint(0, len(keys))))})"
            for _ in range(3)
        ]
        return self.random.choice(
            [
                f"rollup ({', '.join(keys)})",
                f"cube ({', '.join(keys)})",
                f"grouping sets (({', '.join(keys)}), {', '.join(some)})",
            ]
        )

    # What follows `from`

    def source(self, depth: int, view: str | None = None) -> tuple[str, Scope]:
        """One relation, or a join."""
        text, scope = self.relation(depth, view)
        for _ in range(self.random.choice([0, 0, 1, 1, 2])):
            other, columns = self.relation(depth)
            join = self.random.choice(
                ["join", "left join", "right join", "full join", "cross join"]
            )
            if join == "cross join":
                text += f" cross join {other}"
            else:
                # PostgreSQL has only full joins with `=`.
                equal = join == "full join" or self.chance(0.85)
                on = [self.equality(scope, columns)] if equal else []
                if join != "full join" and (not equal or self.chance(0.3)):
                    on.append(
                        self.constant(columns)
                        if self.chance(0.3)
                        else f"({self.expression('bool', scope + columns, 1)})"
                    )
                text += f" {join} {other} on {' and '.join(on)}"
            scope = scope + columns
        return text, scope

    def relation(self, depth: int, view: str | None = None) -> tuple[str, Scope]:
        name = self.table_name()
        if view is None and self.views and self.chance(0.3):
            view = self.random.choice(list(self.views))
        if view is not None:
            return f"{view} {name}", [
                (f"{name}.c{index}", kind)
                for index, kind in enumerate(self.views[view])
            ]
        if depth > 1 and self.chance(0.25):
            kinds = self.kinds()
            return f"({self.query(depth - 1, kinds)}) {name}", [
                (f"{name}.c{index}", kind) for index, kind in enumerate(kinds)
            ]
        if self.chance(0.05):
            return self.common_column(name)
        return f"{self.random.choice('rvw')} {name}", table_columns(name)

    def common_column(self, name: str) -> tuple[str, Scope]:
        """A join with `using`. Its common column has no table."""
        column, kind = self.random.choice(
            [("id", "int"), ("n", "int"), ("s", "text"), ("d", "date")]
        )
        join = self.random.choice(["join", "left join", "right join", "full join"])
        left, right = self.name(), self.name()
        tables = f"{self.random.choice('rvw')} {left} {join} {self.random.choice('rvw')} {right} using ({column})"
        return (
            f"(select {column} as c0, {left}.f as c1, {right}.t as c2 from {tables}) {name}",
            [
                (f"{name}.c{index}", kind)
                for index, kind in enumerate([kind, "float", "time"])
            ],
        )

    def equality(self, left: Scope, right: Scope) -> str:
        pairs = [(a, b) for a, kind in left for b, other in right if kind == other]
        return " = ".join(self.random.choice(pairs)) if pairs else "1 = 1"

    def constant(self, scope: Scope) -> str:
        column, kind = self.random.choice(
            [(column, kind) for column, kind in scope if kind != "float"] or scope
        )
        return f"{column} = {self.random.choice(LITERALS[kind])}"

    # Expressions

    def expression(self, kind: str, scope: Scope, depth: int) -> str:
        templates = EXPRESSIONS.get(kind)
        if depth <= 0 or not templates or self.chance(0.4):
            return self.atom(kind, scope)
        if self.may_nest and kind in SUBQUERIES and self.chance(0.15):
            templates = SUBQUERIES[kind]
        return self.fill(self.random.choice(templates), scope, depth)

    def atom(self, kind: str, scope: Scope) -> str:
        columns = [column for column, other in scope if other == kind]
        return self.random.choice(
            columns if columns and self.chance(0.85) else LITERALS[kind]
        )

    def aggregate(self, kind: str, scope: Scope, depth: int) -> str:
        return self.fill(self.random.choice(AGGREGATES[kind]), scope, depth)

    def window(self, kind: str, scope: Scope, depth: int) -> str:
        return (
            self.fill(self.random.choice(WINDOWS[kind]), scope, 0)
            if kind in WINDOWS
            else self.expression(kind, scope, depth)
        )

    def fill(self, template: str, scope: Scope, depth: int) -> str:
        """Replaces the holes of a template."""
        any_kind = self.random.choice([kind for kind in LITERALS if kind != "small"])
        inner = table_columns(self.table_name()) if "{inner}" in template else []

        def hole(match: re.Match) -> str:
            word, _, kind = match[1].partition(":")
            kind = any_kind if kind == "any" else kind
            match word:
                case "keys":
                    return ", ".join(column for column, _ in scope)
                case "reversed":
                    return ", ".join(f"{column} desc" for column, _ in scope)
                case "literal":
                    return self.random.choice(LITERALS[kind])
                case "aggregate":
                    return self.aggregate(kind, inner, 0)
                case "inner" if kind:
                    return self.random.choice(
                        [column for column, other in inner if other == kind]
                    )
                case "inner":
                    return self.inner_table(inner, scope)
                case "any":
                    # Comparisons of conditions would need parentheses.
                    return (
                        self.atom("bool", scope)
                        if any_kind == "bool"
                        else self.expression(any_kind, scope, depth - 1)
                    )
                case _:
                    return self.expression(word, scope, depth - 1)

        return HOLE.sub(hole, template)

    def inner_table(self, inner: Scope, outer: Scope) -> str:
        conditions = [self.equality(outer, inner)] if self.chance(0.5) else []
        if not conditions or self.chance(0.3):
            conditions.append(self.expression("bool", inner, 1))
        return f"{self.random.choice('rvw')} {inner[0][0].partition('.')[0]} where {' and '.join(f'({text})' for text in conditions)}"


def table_columns(name: str) -> Scope:
    return [(f"{name}.{column}", kind) for column, (_, kind, _) in COLUMNS.items()]
