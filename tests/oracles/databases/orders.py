"""A minimal contract and scenario for PostgreSQL tests."""

ORDERS = """Contract: Order
  @version(1.0.0)
  @owner(tests)

  id      int64  @required
  amount  int64
"""

COPY = """Feature: Copy

Scenario: Copy
  @source(type=csv, path="in.csv", contract=Order) as orders
  @sink(type=postgres, connection=shop, table="tests.orders", contract=Order, mode=append)
  @sink(type=csv, path="out.csv", contract=Order, name=file)
"""
