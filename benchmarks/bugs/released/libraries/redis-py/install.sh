# sh install.sh VERSION
set -e
python3 -m pip install --quiet --upgrade --python-version 3.11 --only-binary :all: --target "deps/$1" \
    "redis==$1" aiohttp==3.9.5 async-timeout==4.0.3
