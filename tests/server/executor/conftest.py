from tests.server.executor.stages import stages as stages
