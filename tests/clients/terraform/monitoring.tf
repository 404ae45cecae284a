resource "aws_cloudwatch_log_group" "web" {
  name              = "/ecs/web"
  retention_in_days = var.stage == 1 ? 7 : 30
  tags              = { stage = var.stage }
}

resource "aws_cloudwatch_log_stream" "audit" {
  name           = "audit"
  log_group_name = aws_cloudwatch_log_group.web.name
}

resource "aws_cloudwatch_metric_alarm" "memory" {
  alarm_name          = "web-memory"
  namespace           = "AWS/ECS"
  metric_name         = "MemoryUtilization"
  dimensions          = { ClusterName = "default", ServiceName = "web" }
  statistic           = "Average"
  period              = 60
  evaluation_periods  = 3
  comparison_operator = "GreaterThanThreshold"
  threshold           = var.stage == 1 ? 85 : 90.5
  tags                = { stage = var.stage }
}
