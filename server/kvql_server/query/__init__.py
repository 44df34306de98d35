"""Run queries as pipelines of stages, such as reading, filtering and sorting. ``statements.read.planner`` decides which
stages a query needs."""
