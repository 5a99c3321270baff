"""Attempt one login and print the result. Argument: username."""

import asyncio
import os
import sys

from session import Failure, Session


async def main():
    user = Session(sys.argv[1], os.environ["PASSWORD"])
    try:
        print("logged in by", await user.log_in())
    except Failure:
        # Any failure other than rejected credentials is a test error.
        await user.expect("failed_auth", what="a refusal")
        print("refused")


asyncio.run(main())
