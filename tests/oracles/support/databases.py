"""Workspaces with MySQL, SQLite and DuckDB databases, and their native clients."""

import os
import sqlite3
import subprocess
import uuid
from contextlib import closing

from support.workspace import Workspace, manifest

SYSTEMS = ("mysql", "sqlite", "duckdb")


class Databases(Workspace):
    """A workspace with an empty database of each system. In its files, `MYSQL`, `SQLITE` and `DUCKDB` stand for their arguments."""

    LOCATIONS = {
        "MYSQL": "type=mysql, connection=shop",
        "SQLITE": 'type=sqlite, path="shop.sqlite"',
        "DUCKDB": 'type=duckdb, path="shop.duckdb"',
    }

    def __init__(self, runi, root, port):
        self.port, self.name = port, f"shop_{uuid.uuid4().hex}"
        self.url = f"mysql://tests@localhost:{port}/{self.name}"
        # The time zone of the machine must not count.
        settings = {"SHOP_PASSWORD": "secret", "TZ": "Asia/Tokyo"}
        super().__init__(
            runi, root, {"Runi.toml": manifest("databases", self.url)}, settings
        )
        self.client(self.mariadb(), f"create database {self.name}")

    def write(self, name, text):
        for word, arguments in self.LOCATIONS.items():
            text = text.replace(word, arguments)
        super().write(name, text)

    def mariadb(self):
        login = ["--host=127.0.0.1", f"--port={self.port}", "--user=tests"]
        return [
            "mariadb",
            "--no-defaults",
            *login,
            "--batch",
            "--raw",
            "--skip-column-names",
            "--default-character-set=utf8mb4",
        ]

    def client(self, command, statements):
        env = os.environ | {"MYSQL_PWD": "secret", "TZ": "UTC"}
        done = subprocess.run(
            command,
            input=statements + ";\n",
            capture_output=True,
            text=True,
            cwd=self.root,
            env=env,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.replace("\t", "|").splitlines()

    def sql(self, system, statements):
        """The rows of all statements, with `|` between their cells."""
        if system == "mysql":
            return self.client(
                [*self.mariadb(), self.name], f"set sql_mode = ''; {statements}"
            )
        if system == "duckdb":
            return self.client(
                [
                    "duckdb",
                    "-batch",
                    "-bail",
                    "-init",
                    os.devnull,
                    "-list",
                    "-noheader",
                    "shop.duckdb",
                ],
                statements,
            )
        with closing(
            sqlite3.connect(self.root / "shop.sqlite", isolation_level=None)
        ) as connection:
            rows = [
                row
                for statement in statements.split("; ")
                for row in connection.execute(statement)
            ]
        return [
            "|".join("NULL" if cell is None else str(cell) for cell in row)
            for row in rows
        ]

    def expect(self, query, rows, systems=SYSTEMS):
        for system in systems:
            found = self.sql(system, query)
            assert found == rows, f"{system}: {query}: {found}, expected {rows}"

    def fails(self, part, *args, exit=1, **settings):
        output = self.run(*args, exit=exit, **settings)
        assert part in output, output
        return output

    def leftovers(self):
        """Staged rows and lock files."""
        return [
            path
            for path in [*self.root.glob(".runi/tmp/**/*"), *self.root.glob(".shop*")]
            if path.is_file()
        ]


def contract(name, fields, *tags):
    return (
        f"Contract: {name}\n"
        + "".join(
            f"  {line}\n"
            for line in ["@version(1.0.0)", "@owner(tests)", *tags, *fields.split("; ")]
        )
        + "\n"
    )


def sinks(table, arguments, systems=SYSTEMS):
    """A sink for the same table in each system."""
    return "".join(
        f"  @sink({system.upper()}, table={table}, name={table}_{system}, {arguments})\n"
        for system in systems
    )


def scenario(name, source, rest):
    return f"\nScenario: {name}\n  @source({source}) as rows\n{rest}"
