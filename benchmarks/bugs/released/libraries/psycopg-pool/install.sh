# sh install.sh VERSION
# Psycopg 3.1.8 is from the time of the report. 3.1.9 blocks the event loop while it cancels a query.
set -e
python3 -m pip install --quiet --upgrade --python-version 3.11 --only-binary :all: --target "deps/$1" \
    "psycopg-pool==$1" "psycopg[binary]==3.1.8" aiohttp==3.9.5
